package router

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
)

const (
	// ownerServer is the name of the server in each partition's listen section.
	ownerServer   = "owner"
	maxReplyBytes = 64 << 20
)

// haProxy drives the runtime API. A partition's listen section is named TOPIC-INDEX.
//
// Nothing is paused: HAProxy retries a new connection until the server's address accepts it. Holding connections with
// "set maxconn frontend" is not an option, because raising that limit again hangs HAProxy 2.6.12.
type haProxy struct{ socket string }

// NewHAProxy returns the HAProxy with a stats socket of level admin at the given path.
func NewHAProxy(socket string) Proxy { return haProxy{socket} }

func (haProxy) close() {}

func sections(routes []Route) map[string]Route {
	out := map[string]Route{}
	for _, r := range routes {
		out[fmt.Sprintf("%s-%d", r.Topic, r.Index)] = r
	}
	return out
}

func (h haProxy) send(ctx context.Context, command string) (string, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", h.socket)
	if err != nil {
		return "", fmt.Errorf("connect to HAProxy's stats socket: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, sendErr := io.WriteString(conn, command+"\n")
	reply, err := io.ReadAll(io.LimitReader(conn, maxReplyBytes))
	if err = errors.Join(sendErr, err); err != nil {
		return "", fmt.Errorf("send %q to HAProxy: %w", command, errors.Join(ctx.Err(), err))
	}
	return strings.TrimSpace(string(reply)), nil
}

// stats returns the rows of "show stat" that have the given svname.
func (h haProxy) stats(ctx context.Context, name string) ([]map[string]string, error) {
	reply, err := h.send(ctx, "show stat")
	if err != nil {
		return nil, err
	}
	table, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(reply, "# "))).ReadAll()
	if err != nil || len(table) == 0 || table[0][0] != "pxname" {
		return nil, fmt.Errorf("%s is not an HAProxy stats socket: it replied %.80q", h.socket, reply)
	}
	var rows []map[string]string
	for _, values := range table[1:] {
		row := map[string]string{}
		for i, column := range table[0] {
			row[column] = values[i]
		}
		if row["svname"] == name {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

func (h haProxy) repoint(ctx context.Context, routes []Route, _ bool) error {
	servers, err := h.stats(ctx, ownerServer)
	if err != nil {
		return err
	}
	var errs []error
	wanted := sections(routes)
	for _, server := range servers {
		if r, ok := wanted[server["pxname"]]; ok {
			errs = append(errs, h.repointServer(ctx, server, r))
			delete(wanted, server["pxname"])
		}
	}
	for name, r := range wanted {
		if r.Port != 0 {
			errs = append(errs, fmt.Errorf("HAProxy has no server %s/%s: check the template and reload",
				name, ownerServer))
		}
	}
	return errors.Join(errs...)
}

func (h haProxy) repointServer(ctx context.Context, server map[string]string, r Route) error {
	name := server["pxname"] + "/" + ownerServer
	if r.Port == 0 {
		return nil
	}
	// The runtime API accepts only IP addresses.
	ips, err := dial.Lookup(ctx, r.ServiceHost)
	if err != nil {
		return err
	}
	now, _ := netip.ParseAddrPort(server["addr"]) // an unresolved server has none
	if slices.Contains(ips, now.Addr()) && int(now.Port()) == r.Port {
		return nil
	}
	ip := slices.MinFunc(ips, netip.Addr.Compare) // IPv4 first
	command := fmt.Sprintf("set server %s addr %s port %d", name, ip, r.Port)
	reply, err := h.send(ctx, command)
	if err != nil || strings.Contains(reply, "changed from") { // the API has no status codes
		return err
	}
	return fmt.Errorf("HAProxy refused %q (the stats socket needs level admin): %s", command, reply)
}
