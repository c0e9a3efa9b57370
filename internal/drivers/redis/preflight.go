package redis

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

const (
	// warmPause is the estimate for a cutover: a few round trips and fsyncs.
	warmPause = 100 * time.Millisecond
	// reloadRate estimates the bytes of memory per second that a file move saves, checks and loads.
	reloadRate = 80 << 20
	// maxClockSkew limits by how much a move may shift the expiry of keys. It includes the offer's time in transit.
	maxClockSkew = 10 * time.Second
)

// spec describes the source's server to the destination's driver.
type spec struct {
	State  state       `json:"state"`
	User   string      `json:"user"`
	Login  credentials `json:"login"`
	Memory uint64      `json:"memory"`
	Clock  time.Time   `json:"clock"`
	// HasDump is set if the source has a snapshot file.
	HasDump bool `json:"has_dump"`
	// Files are the TLS and ACL files inside the data directory, by relative path.
	Files map[string][]byte `json:"files,omitempty"`
	// Root holds the owner, mode and ACLs of the data directory. An older source omits it.
	Root *fstree.Entry `json:"root,omitempty"`
	// ACLDigest identifies the content of the aclfile.
	ACLDigest string `json:"acl_digest,omitempty"`
	// SocketTime identifies the file of the Unix socket by when it was created, in Unix nanoseconds.
	SocketTime int64 `json:"socket_time,omitempty"`
	// Counts holds the counts at Offset of the replication ID History.
	Counts  keyCounts `json:"census,omitempty"`
	History string    `json:"history,omitempty"`
	Offset  uint64    `json:"offset,omitempty"`
	// Aborts is how many snapshots for a standby the process has aborted.
	Aborts uint64 `json:"aborts,omitempty"`
	// Down means that the server is not running. The spec then contains only the recorded state.
	Down bool `json:"down,omitempty"`
	// Catalog is set only in an offer.
	Catalog catalog `json:"catalog,omitempty"`
	// HostFiles are compared with the destination's. Only an offer has them.
	HostFiles dbhost.HostFiles `json:"host_files,omitempty"`
	// Protection is set only in the offer of a running server.
	Protection dbhost.Protection `json:"protection,omitzero"`
	// Definition identifies the files that define State.Unit. It is set only in an offer.
	Definition *dbhost.Definition `json:"definition,omitempty"`
	dbhost.CompanionList
}

func (s *server) encodeSpec(info settings, commands catalog) ([]byte, error) {
	out := spec{User: s.account.Name, Down: s.client == nil, Memory: info.number("used_memory"),
		Clock: time.Now(), HasDump: dbhost.Exists(s.dump()), Files: map[string][]byte{}, Counts: keyCountsOf(info),
		History: info["master_replid"], Offset: info.number("master_repl_offset"), Catalog: commands,
		SocketTime: modified(s.path("unixsocket")), Aborts: s.memory.aborts.of(s.process)}
	if !out.Down {
		out.Login = s.client.login
	}
	out.State = state{Dir: s.Dir, Addresses: s.Addresses, Bin: s.Bin, Version: s.Version, Settings: s.original(),
		Users: s.Users, Directives: s.Directives, Umask: s.Umask, Advertised: s.Advertised, Unit: s.Unit}
	out.Definition = s.definition
	if out.Down || commands != nil {
		out.HostFiles, out.Protection = s.hostFiles(), s.protection
		out.CompanionList = s.host.OfferCompanions(s.partition.Directory)
	}
	root, err := fstree.DescribeRoot(s.partition.Directory)
	if err != nil {
		return nil, err
	}
	out.Root = &root
	if s.enablingAOF(info) {
		out.State.Settings["appendonly"] = "yes"
	}
	// The server runs on without its aclfile. The destination then checks or creates its own.
	if text, err := s.account.ReadFile(s.path("aclfile")); err == nil {
		out.ACLDigest = digest(text)
		if relative, inside := strings.CutPrefix(s.path("aclfile"), s.Dir+"/"); inside {
			out.Files[relative] = text
		}
	}
	for name := range s.Settings {
		relative, inside := strings.CutPrefix(s.path(name), s.Dir+"/")
		if inside && strings.HasPrefix(name, "tls-") && strings.HasSuffix(name, "-file") {
			data, err := s.account.ReadFile(s.path(name))
			if err != nil {
				return nil, err
			}
			out.Files[relative] = data
		}
	}
	return json.Marshal(out)
}

func decodeSpec(data []byte) (spec, error) {
	var out spec
	if json.Unmarshal(data, &out) != nil || out.State.Settings == nil {
		return out, errors.New("the source does not use the redis driver: configure the store alike on both nodes")
	}
	return out, nil
}

// inherit makes the source's configuration that of a standby in this directory.
func (s *server) inherit(ctx context.Context, from spec) error {
	generatedACL := s.Settings["aclfile"] == aclFile // an earlier release has started this standby
	s.state = from.State
	s.Settings, s.Phase = s.Settings.with(nil), syncing
	s.relocate(ctx)
	if generatedACL {
		s.Settings["aclfile"] = aclFile
	}
	files := map[string][]byte{}
	if name := s.Settings["aclfile"]; filepath.IsLocal(name) {
		files[name] = s.renderUsers()
	}
	maps.Copy(files, from.Files)
	s.journal(settings{"appendonly": "yes"})
	s.Settings["appendonly"] = "yes"
	return s.account.Do(func() error {
		for name, data := range files {
			if !filepath.IsLocal(name) {
				return fmt.Errorf("%q is outside the data directory", name)
			}
			path := filepath.Join(s.Dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), s.account.WriteFile(path, data)); err != nil {
				return err
			}
		}
		return nil
	})
}

// Offer implements driver.Preflighter.
func (d *Driver) Offer(ctx context.Context, p driver.Partition) (offer driver.Offer, err error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return offer, err
	}
	defer s.disconnect()
	if s.Phase == paused {
		return offer, errInterrupted
	}
	info, err := s.discover(ctx)
	if err != nil {
		return offer, err
	}
	clients, err := s.client.text(ctx, "client", "list", "type", "pubsub")
	if err != nil {
		return offer, fmt.Errorf("the driver needs the CLIENT command under its own name: %w", err)
	}
	commands, err := s.client.catalog(ctx)
	if err != nil {
		return offer, fmt.Errorf("list commands, modules and functions: %w", err)
	}
	if offer.Reason, err = s.client.denial(ctx, "psync _ _", "replconf", "replicaof _ _", "bgsave"); err != nil {
		return offer, err
	}
	offer.Warm, offer.Pause, offer.Bytes = offer.Reason == "", warmPause, info.number("used_memory")
	offer.Notes = append(s.thirdParties(info, strings.Count(clients, "\n")), s.warnings()...)
	needed := freezeCommands
	if offer.Warm {
		offer.Notes = append(offer.Notes, s.backlogNote(info)...)
	} else {
		offer.Pause = time.Duration(1+offer.Bytes/reloadRate) * time.Second
		if len(s.warnings()) > 0 {
			offer.Pause *= 2 // see compactAOF
		}
		if !s.hasAOF(info) {
			needed = append([]string{"save"}, needed...)
		}
	}
	offer.Blockers = dbhost.Messages(ctx, s.checkStandalone(info, clients), s.process.CheckSupervisor(),
		s.checkSnapshotSpace(info), s.client.require(ctx, needed...))
	s.protection = s.service().ProtectionOf(ctx, s.process)
	offer.Blockers = append(offer.Blockers, s.offerUnit(ctx)...)
	offer.Spec, err = s.encodeSpec(info, commands)
	return offer, errors.Join(err, ctx.Err())
}

// OfferDown implements contract.Hooks. The recorded state stands in for the server.
func (d *Driver) OfferDown(ctx context.Context, p driver.Partition) (offer driver.Offer, err error) {
	s, err := d.load(p)
	switch {
	case err != nil:
		return offer, err
	case s.Settings == nil:
		offer.Blockers = []string{dbhost.NeverRecorded}
		return offer, nil
	case s.isStandby() || s.ReplicaOf != "":
		offer.Blockers = dbhost.Messages(ctx, errReplica)
	}
	offer.Notes = []string{"the server is down, so it arrives with the data that it had saved"}
	offer.Blockers = append(offer.Blockers, s.offerUnit(ctx)...)
	offer.Spec, err = s.encodeSpec(settings{}, nil)
	return offer, err
}

// thirdParties describes the replicas, subscribers and blocked clients that a move disconnects. The cutover does not
// wait for these connections, so they add nothing to the pause.
func (s *server) thirdParties(info settings, subscribers int) (notes []string) {
	const maxReplicas = 10
	for _, r := range replicasOf(info) {
		if s.isOurs(r) {
			continue
		}
		if len(notes) == maxReplicas {
			notes = append(notes, "there are more replicas: see INFO replication")
			break
		}
		lag := info.number("master_repl_offset") - min(r.number("offset"), info.number("master_repl_offset"))
		notes = append(notes, fmt.Sprintf("replica %s (%s, %s behind) is not waited for: point it at the new host "+
			"after the move", net.JoinHostPort(r["ip"], r["port"]), r["state"], humanize.IBytes(lag)))
	}
	if subscribers > 0 {
		notes = append(notes, fmt.Sprintf("subscribers (%d) are disconnected without waiting, and miss what is "+
			"published until they subscribe again", subscribers))
	}
	if blocked := info.number("blocked_clients"); blocked > 0 {
		notes = append(notes, fmt.Sprintf("blocked clients (%d) are disconnected without waiting", blocked))
	}
	return notes
}

// backlogNote warns if the replication backlog, which a standby makes the server allocate, does not fit in maxmemory.
func (s *server) backlogNote(info settings) []string {
	limit, backlog := s.Settings.number("maxmemory"), s.Settings.number("repl-backlog-size")
	if limit == 0 || info["repl_backlog_active"] == "1" || info.number("used_memory")+backlog <= limit {
		return nil
	}
	return []string{fmt.Sprintf("replication needs up to %s more than the server uses now, which exceeds maxmemory: "+
		"the server evicts keys or refuses writes, unless you raise maxmemory or lower repl-backlog-size",
		humanize.IBytes(backlog))}
}

// warnings describe risks of the operator's own configuration.
func (s *server) warnings() []string {
	if s.original()["appendonly"] == "yes" && s.replayLosesWrites() {
		return []string{replayWarning}
	}
	return nil
}

var errReplica = errors.New("the server is a replica: adopt its primary instead, or run REPLICAOF NO ONE")

// CheckAdoption refuses a running server that the agent must not take over, and returns warnings about any other.
func (d *Driver) CheckAdoption(ctx context.Context, p driver.Partition) (warnings []string, err error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return nil, err
	}
	defer s.disconnect()
	info, err := s.discover(ctx)
	if err == nil && info["role"] != "master" {
		err = errReplica
	}
	return s.warnings(), err
}

func (s *server) checkStandalone(info settings, subscribers string) error {
	switch {
	case info["cluster_enabled"] == "1":
		return errors.New("the server is a Redis Cluster member: move its slots with redis-cli --cluster reshard")
	case info["role"] != "master":
		return errReplica
	case strings.Contains(subscribers, " name=sentinel-"):
		return errors.New("the server is monitored by Sentinel, which would fail over during a move: " +
			"run SENTINEL REMOVE first")
	case s.Settings.number("min-replicas-to-write") > 0:
		return errors.New("the server would refuse writes without its replicas: CONFIG SET min-replicas-to-write 0")
	}
	return nil
}

// checkSocket verifies that the clients of the Unix socket would reach the moved server, and no other.
func (s *server) checkSocket(ctx context.Context, from spec) error {
	path := s.Settings["unixsocket"]
	if !filepath.IsAbs(path) {
		return nil
	}
	portless := s.Settings.number("port") == 0 && s.Settings.number("tls-port") == 0
	if portless && !s.account.CanProvideSocketDir(filepath.Dir(path)) {
		return fmt.Errorf("the server listens only on %s: create that directory, writable for user %s", path,
			s.account.Name)
	}
	// Two agents on one machine see the source's own socket.
	if from.SocketTime == 0 || from.SocketTime == modified(path) {
		return nil
	}
	if conn, err := s.account.Dial(ctx, "unix", path); err == nil {
		_ = conn.Close()
		return fmt.Errorf("another server listens on %s: choose another node, or another unixsocket", path)
	}
	return nil
}

// Preflight implements driver.Preflighter.
func (d *Driver) Preflight(ctx context.Context, p driver.Partition, offer driver.Offer) (driver.Plan, error) {
	plan := driver.Plan{Warm: true}
	from, err := decodeSpec(offer.Spec)
	s := d.newServer(p)
	if err == nil {
		s.account, err = dbhost.Lookup(from.User)
	}
	if err != nil {
		plan.Blockers = dbhost.Messages(ctx, err)
		return plan, nil
	}
	if skew := time.Since(from.Clock).Abs(); skew > maxClockSkew {
		err = fmt.Errorf("the clocks of the two hosts differ by %s, which would shift the expiry of keys: "+
			"synchronize them (timedatectl set-ntp true)", skew.Round(time.Second))
	}
	s.memory.sourceDown.Store(from.Down)
	s.state = from.State
	s.relocate(ctx)
	unbindable := s.checkAddresses(ctx, from.State)
	if unbindable == nil {
		plan.Notes = []string{s.addressesNote()}
	}
	plan.Notes = slices.Concat(plan.Notes, from.HostFiles.Compare(s.account),
		s.host.ProtectionNotes(s.service(), from.Protection), dbhost.SELinuxNotes(p.Directory))
	plan.Blockers = dbhost.Messages(ctx, err, s.account.CheckReach(p.Directory), unbindable,
		s.checkSocket(ctx, from), dbhost.CheckMemory(from.Memory))
	unitNotes, unitProblems := s.checkUnit(ctx, from)
	if s.Unit != nil {
		unitProblems = append(unitProblems, dbhost.CheckUnitIdle(ctx, s.Unit.Name))
	}
	ports := []int{int(s.Settings.number("port")), int(s.Settings.number("tls-port"))}
	plan.Notes = slices.Concat(plan.Notes, unitNotes, s.host.DormantNotes(ctx, s.Unit, p.Directory, ports...))
	plan.Blockers = append(plan.Blockers, dbhost.Messages(ctx, unitProblems...)...)
	var differences []string
	if err = s.checkACLFile(from); err == nil {
		differences, err = s.rehearse(ctx, from)
	}
	plan.Blockers = slices.Concat(plan.Blockers, dbhost.Messages(ctx, err), firstDifferences(differences))
	return plan, ctx.Err()
}

// checkAddresses verifies that the source's listening addresses may be mapped to this host, and can be bound here.
func (s *server) checkAddresses(ctx context.Context, source state) error {
	_, err := s.host.Rebind(ctx, strings.Fields(source.Settings["bind"]), source.Addresses, source.Advertised)
	return cmp.Or(err, s.checkPorts())
}

// addressesNote describes where the server will listen. It skips an optional address that this host lacks.
func (s *server) addressesNote() string {
	var hosts []string
	for _, address := range strings.Fields(s.Settings["bind"]) {
		host, optional := strings.CutPrefix(strings.Replace(address, "::*", "::", 1), "-")
		if !optional || dbhost.CheckPort(host, 0) == nil {
			hosts = append(hosts, host)
		}
	}
	return listen.NewAddressesNote(hosts, int(s.Settings.number("port")), int(s.Settings.number("tls-port")))
}

// rehearse starts an empty, unreachable server with the source's configuration in a scratch directory, and compares it
// with the source. That tests the version, the modules, the TLS files and the driver's login.
func (s *server) rehearse(ctx context.Context, from spec) (differences []string, err error) {
	binary, err := s.sameBinary(ctx)
	if err != nil {
		return nil, err
	}
	logins, err := s.logins()
	if err != nil {
		return nil, err
	}
	trial := &server{host: s.host, account: s.account}
	configure := func(scratch string) (state, settings, error) {
		trial.partition = driver.Partition{Name: s.partition.Name, Directory: scratch}
		err := trial.inherit(ctx, from)
		trial.Settings = trial.Settings.with(settings{"appendonly": "no", "logfile": ""})
		if s.Unit.Carries(s.Settings["aclfile"]) {
			trial.Settings["aclfile"] = "" // it is not here yet, so the trial gets the recorded users
		}
		values := trial.effective()
		if s.Settings.number("tls-port") != 0 {
			values["tls-replication"] = "yes" // loads the certificates without opening a port
			if values["tls-ca-cert-file"]+values["tls-ca-cert-dir"] == "" {
				// That setting needs a CA, which the real server does not.
				values["tls-ca-cert-file"] = values["tls-cert-file"]
				delete(trial.Settings, "tls-ca-cert-file")
			}
		}
		return trial.state, values, err
	}
	want := maps.Clone(from.Catalog)
	maps.DeleteFunc(want, func(name, _ string) bool { return strings.HasPrefix(name, functionPrefix) })
	err = s.runPrivately(ctx, binary, configure, logins, func(ctx context.Context, c *client) (err error) {
		if !from.Down { // only a running source lists its commands
			differences, err = trial.compareConfiguration(ctx, c, want, "")
		}
		return err
	})
	if err != nil && !errors.Is(err, errDenied) {
		err = fmt.Errorf("the source's configuration does not work on this host: %w", err)
	}
	return differences, err
}
