package postgresql

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/listen"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
)

const (
	// passwordProbeTimeout bounds one connection that tests whether the server asks for a password.
	passwordProbeTimeout = 5 * time.Second
	maxPasswordProbes    = 8
)

// remoteRule is a rule of pg_hba.conf that can match other hosts.
type remoteRule struct {
	Line int
	// File is empty unless the rule is in an included file.
	File string
	// Address is a network, a host name or a keyword.
	Address, Method string
	// Database and User are the first of their lists.
	Database, User string
	// Grant is the whole rule except for its address and method.
	Grant string
}

func (r remoteRule) location() string {
	return fmt.Sprintf("line %d of %s", r.Line, cmp.Or(r.File, "pg_hba.conf"))
}

// remoteRulesQuery lists the rules of pg_hba.conf that can match other hosts. The columns file_name and rule_number
// came with includes, in PostgreSQL 16.
const remoteRulesQuery = `
	with rules as (select *, case when netmask is not null then address::inet end as ip, to_jsonb(r) as fields
		from pg_hba_file_rules r where type <> 'local' and address is distinct from 'localhost')
	select line_number, coalesce(nullif(fields->>'file_name', current_setting('hba_file')), ''),
		concat_ws('/', address, netmask), auth_method, database[1], user_name[1],
		row(type, database, user_name, options)::text
	from rules
	where ip is null or not (ip <<= '127.0.0.0/8' and netmask like '255.%' or ip = '::1' and netmask like 'ffff:%')
	order by (fields->>'rule_number')::int, line_number`

// ForwardingAccess implements contract.Extras. Forwarded clients all come from this host's address, so the rules
// must treat all addresses that they name alike, and the proxy must refuse the others.
func (d *Driver) ForwardingAccess(ctx context.Context, p driver.Partition, address string) (listen.Access, error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return listen.Access{}, err
	}
	defer s.disconnect()
	rows, _ := s.conn.Query(ctx, remoteRulesQuery) // CollectRows returns the error
	rules, err := pgx.CollectRows(rows, pgx.RowToStructByPos[remoteRule])
	if err != nil {
		return listen.Access{}, err
	}
	rules = trimRejects(rules)
	access := listen.Access{File: "pg_hba.conf", Obstacles: ruleObstacles(rules)}
	if access.Obstacles == nil {
		access.Allow, access.Problem = admittedNetworks(rules)
		access.Obstacles, err = passwordObstacles(ctx, rules, address)
	}
	return access, err
}

// passwordObstacles asks the server whether the rules admit this host, and only with a password.
func passwordObstacles(ctx context.Context, rules []remoteRule, address string) ([]string, error) {
	host, _, _ := net.SplitHostPort(address)
	if resolvesToLoopback(ctx, host) {
		return []string{fmt.Sprintf("give %s its network address in /etc/hosts or in agent.advertise, because a "+
			"connection over loopback does not show whether pg_hba.conf admits this host", host)}, nil
	}
	for _, r := range rules[:min(len(rules), maxPasswordProbes)] {
		if asked, err := asksForPassword(ctx, address, r.startup()); asked || err != nil {
			return nil, err
		}
	}
	return []string{fmt.Sprintf("make pg_hba.conf ask %s for a password: repeat the remote rules for its address, "+
		"with the method scram-sha-256, and reload (this widens access: a password then suffices for all programs "+
		"on that host and all forwarded clients)", host)}, nil
}

// resolvesToLoopback detects Debian's entry for a host's own name, 127.0.1.1. A probe would then match a loopback rule.
func resolvesToLoopback(ctx context.Context, host string) bool {
	ips, _ := dial.Lookup(ctx, host) // the probe reports a name that does not resolve
	return slices.ContainsFunc(ips, netip.Addr.IsLoopback)
}

// ruleObstacles lists the rules that would admit or refuse other clients than before, once all come from one address.
func ruleObstacles(rules []remoteRule) (obstacles []string) {
	var addresses []string
	grants := map[string][]string{}
	for _, r := range rules {
		switch {
		case r.Method == "reject":
			obstacles = append(obstacles, fmt.Sprintf("narrow the rules after %s until they admit no client that "+
				"this line rejects, and then remove that line, because reject depends on the client's address",
				r.location()))
			continue
		case r.Method == "trust" || r.Method == "ident":
			obstacles = append(obstacles, fmt.Sprintf("remove %s or give it a password method, "+
				"because %s depends on the client's address (anyone at those addresses who has a password may "+
				"then be admitted)", r.location(), r.Method))
		case r.Address == "samehost":
			obstacles = append(obstacles, fmt.Sprintf("replace samehost in %s with this host's addresses, because "+
				"samehost will mean the new host", r.location()))
		}
		if n := r.networks(); n != nil && n[0].Bits() == 0 {
			r.Address = "all" // if the IP versions have different rules, --allow can choose one
		}
		if !slices.Contains(addresses, r.Address) {
			addresses = append(addresses, r.Address)
		}
		grants[r.Address] = append(grants[r.Address], r.Method+" "+r.Grant)
	}
	differs := func(address string) bool { return !slices.Equal(grants[address], grants[addresses[0]]) }
	if _, problem := admittedNetworks(rules); slices.ContainsFunc(addresses, differs) && problem != "" {
		obstacles = append(obstacles, fmt.Sprintf("%s, because behind the proxy the server could no longer tell %s "+
			"apart (copying a rule to this host or to other networks would widen access: all forwarded clients "+
			"would get that rule)", equalizingStep(rules), some(addresses)))
	}
	return obstacles
}

// networks returns the addresses that the rule matches, or nil if they are not a fixed set of networks.
func (r remoteRule) networks() listen.Networks {
	if r.Address == "all" {
		return listen.All()
	}
	address, netmask, _ := strings.Cut(r.Address, "/")
	mask, _ := netip.ParseAddr(netmask) // a missing mask has no size, like one with gaps
	ones, size := net.IPMask(mask.AsSlice()).Size()
	n, err := listen.ParseNetworks([]string{fmt.Sprintf("%s/%d", address, ones)})
	if size == 0 || err != nil {
		return nil
	}
	return n
}

// admittedNetworks returns the networks that the rules name, or why a proxy cannot admit those by default. A forwarded
// client gets the rules of the proxy's address, so every network must have the same ones.
func admittedNetworks(rules []remoteRule) (named listen.Networks, problem string) {
	grants := map[netip.Prefix][]string{}
	for _, r := range rules {
		networks := r.networks()
		if networks == nil {
			return nil, fmt.Sprintf("%s names %s, which is not a fixed network", r.location(), r.Address)
		}
		for _, network := range networks {
			if grants[network] == nil {
				named = append(named, network)
			}
			if grant := r.Method + " " + r.Grant; !slices.Contains(grants[network], grant) {
				grants[network] = append(grants[network], grant)
			}
		}
	}
	for _, network := range named {
		if !slices.Equal(grants[network], grants[named[0]]) {
			return nil, fmt.Sprintf("pg_hba.conf has different rules for %s and %s, and all forwarded clients get "+
				"those for this host", named[0], network)
		}
	}
	return named, ""
}

// startup returns the parameters of a connection that the rule is meant for. The keywords all and sameuser also match
// a name that is spelled like them.
func (r remoteRule) startup() map[string]string {
	user := strings.TrimPrefix(r.User, "+") // a role is a member of itself
	switch r.Database {
	case "replication":
		return map[string]string{"user": user, "replication": "true"}
	case "sameuser", "samerole", "samegroup":
		return map[string]string{"user": user, "database": user}
	}
	return map[string]string{"user": user, "database": r.Database}
}

// asksForPassword reports whether the server requests a password, with or without TLS. It sends none, so the server
// logs no failed login.
func asksForPassword(ctx context.Context, address string, parameters map[string]string) (bool, error) {
	for _, withTLS := range []bool{true, false} {
		reply, err := firstReply(ctx, address, parameters, withTLS)
		if err != nil {
			return false, fmt.Errorf("connect to %s: %w", address, err)
		}
		switch reply.(type) {
		case *pgproto3.AuthenticationSASL, *pgproto3.AuthenticationMD5Password,
			*pgproto3.AuthenticationCleartextPassword:
			return true, nil
		}
	}
	return false, nil
}

// firstReply returns the server's answer to a startup message, or nil if it has no TLS.
func firstReply(
	ctx context.Context, address string, parameters map[string]string, withTLS bool,
) (pgproto3.BackendMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, passwordProbeTimeout)
	defer cancel()
	socket, err := dial.With(ctx, net.Dialer{}, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	frontend := pgproto3.NewFrontend(socket, socket)
	if withTLS {
		frontend.Send(&pgproto3.SSLRequest{})
		if err := frontend.Flush(); err != nil {
			return nil, err
		}
		var answer [1]byte
		if _, err := io.ReadFull(socket, answer[:]); err != nil || answer[0] != 'S' {
			return nil, err
		}
		secured := tls.Client(socket, &tls.Config{InsecureSkipVerify: true}) // no secret is sent
		defer secured.Close()
		frontend = pgproto3.NewFrontend(secured, secured)
	}
	frontend.Send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: parameters})
	if err := frontend.Flush(); err != nil {
		return nil, err
	}
	return frontend.Receive()
}
