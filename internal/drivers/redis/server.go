package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// server is one partition's Redis, as seen during one call of the driver. The Driver loads a new value for each call,
// because the server outlives the agent and may change between calls. The value belongs to that call, and state that
// must last longer is saved to disk or kept in the instance.
type server struct {
	state
	host      dbhost.Host
	partition driver.Partition
	memory    *instance
	account   dbhost.Account
	process   dbhost.Process // zero if the server is not running
	client    *client        // nil until connected
	// configPath is the file from which the server was started, as discover found it.
	configPath string
	// protection is set by Offer.
	protection dbhost.Protection
	// definition is that of the server's unit, once offerUnit has read it.
	definition *dbhost.Definition
	// arrived means that this call has started a copy with its recorded configuration, in its unit.
	arrived bool
}

func (d *Driver) newServer(p driver.Partition) *server {
	return &server{host: d.host, partition: p, memory: d.instances.Get(p.Directory)}
}

// load reads a partition's state and finds its process.
func (d *Driver) load(p driver.Partition) (s *server, err error) {
	s = d.newServer(p)
	if err := s.loadState(); err != nil {
		return nil, err
	}
	return s, s.findProcess(p.Directory)
}

func (s *server) loadState() (err error) {
	s.account, err = dbhost.LoadState(cmp.Or(s.fenced, s.partition.Directory), &s.state)
	if s.Phase == paused && s.Freeze == nil {
		s.Freeze = &freeze{} // an earlier release has rewritten the file
	}
	return err
}

// findProcess looks for the partition's server among those whose working directory is one of dirs.
func (s *server) findProcess(dirs ...string) (err error) {
	if known := s.memory.known.Load(); known != nil && known.process.Alive() {
		s.process = known.process
	}
	for ; !s.running() && len(dirs) > 0 && err == nil; dirs = dirs[1:] {
		s.process, _, err = s.program(sameData).Find(dirs[0])
	}
	if s.running() {
		s.account, err = s.process.Account()
	}
	return err
}

// connect is load for calls that need a running server.
func (d *Driver) connect(ctx context.Context, p driver.Partition) (*server, error) {
	s, err := d.load(p)
	if err != nil {
		return nil, err
	}
	return s, s.connect(ctx)
}

func (s *server) running() bool { return s.process.PID != 0 }

func (s *server) disconnect() {
	s.client.close()
	s.client = nil
}

func (s *server) save() error {
	dir := cmp.Or(s.fenced, s.partition.Directory)
	if err := s.account.SaveState(dir, s.state); err != nil {
		return err
	}
	s.ensureAnchor(dir)
	return nil
}

func (s *server) privateSocket() string {
	return filepath.Join(dbhost.RunDir(s.partition.Directory), "redis.sock")
}

func (s *server) logins() ([]credentials, error) {
	password, err := s.host.Password(s.partition.Name)
	var logins []credentials
	if s.Freeze != nil {
		logins, err = append(logins, s.Freeze.login()), nil // a missing password file must not prolong a freeze
	}
	if password != "" {
		logins = append(logins, credentials{s.host.Login, password})
	}
	logins = append(logins, credentials{Password: s.Settings["requirepass"]}, credentials{})
	if known := s.memory.known.Load(); known != nil && s.isStandby() {
		logins = append(logins, known.login) // a standby learns a rotated password only with the next offer
	}
	return slices.Compact(logins), err
}

// connect logs in through a socket that belongs to the server's process.
func (s *server) connect(ctx context.Context) error {
	s.disconnect()
	if !s.running() {
		return fmt.Errorf("no Redis server is running in %s", s.partition.Directory)
	}
	logins, err := s.logins()
	if err != nil {
		return fmt.Errorf("%w: %w", errDenied, err)
	}
	try := func(endpoint dbhost.Endpoint) (err error) {
		if s.client, err = dial(ctx, s.account, endpoint, logins); err == nil && s.client.pid != s.process.PID {
			s.disconnect()
			return fmt.Errorf("another server answers at %s", endpoint.Address)
		}
		return err
	}
	if s.Freeze != nil && try(s.entrance()) == nil {
		return nil
	}
	if known := s.memory.known.Load(); known != nil && known.process == s.process && try(known.endpoint) == nil {
		s.memory.known.Store(&location{s.process, known.endpoint, s.client.login})
		return nil
	}
	endpoints, err := s.process.Listeners()
	for _, endpoint := range endpoints {
		if err = try(endpoint); err == nil {
			s.memory.known.Store(&location{s.process, endpoint, s.client.login})
			return nil
		}
		if errors.Is(err, errDenied) {
			return fmt.Errorf("%w: %s", err, s.host.LoginRemedy(s.partition.Name))
		}
		if refused(err, "ERR max number of clients") {
			return errFull
		}
	}
	return fmt.Errorf("process %d does not answer on a Unix socket or a port without TLS: %w",
		s.process.PID, cmp.Or(err, errNotListening))
}

var (
	errNotListening = errors.New("it is not listening")
	errFull         = errors.New("the server has reached maxclients and refuses the driver: close some " +
		"connections, or raise the limit with CONFIG SET")
)

// discover updates the state, in memory, from the running server, and returns its INFO.
func (s *server) discover(ctx context.Context) (settings, error) {
	info, err := s.client.info(ctx)
	if err != nil {
		return nil, err
	}
	all, err := s.client.get(ctx, "*")
	if err != nil {
		return nil, fmt.Errorf("the driver needs the CONFIG command under its own name: %w", err)
	}
	if all["appenddirname"] == "" {
		return nil, fmt.Errorf("%s is too old: upgrade to Redis 7.0 or later, or use an exec store", versionOf(info))
	}
	live := portable(all)
	if live["unixsocket"] == s.privateSocket() {
		live["unixsocket"] = s.Settings["unixsocket"]
	}
	if s.Freeze != nil {
		for name := range s.Freeze.Settings {
			live[name] = s.Settings[name]
		}
	}
	if s.Settings["appendonly"] == "no" && !aofComplete(info) {
		// Until its first rewrite has finished, a restart must not rely on the append-only file.
		live["appendonly"] = "no"
	}
	s.Settings, s.Version, s.ReplicaOf, s.configPath = live, versionOf(info), all["replicaof"], info["config_file"]
	if filepath.Base(s.configPath) != configFile {
		s.Config = s.configPath
	}
	s.Umask, s.Advertised = cmp.Or(s.process.Umask(), s.Umask), s.host.Advertised
	if !s.atHome() {
		s.Dir, s.Addresses = s.partition.Directory, s.host.Addresses(ctx)
	}
	if s.Users, err = s.client.users(ctx); err != nil {
		return nil, fmt.Errorf("list users: %w", err)
	}
	if s.Directives, err = s.client.modules(ctx); err != nil {
		return nil, fmt.Errorf("list modules: %w", err)
	}
	renamed, err := renamedCommands(s.account, s.configPath, 0)
	if err != nil {
		return nil, err
	}
	s.Directives = append(s.Directives, renamed...)
	s.Unit = s.readUnit(s.host.KeptUnit(s.Dir))
	s.Bin, err = s.process.BinDir()
	return info, err
}

// record discovers and saves the server's state, which is needed for a restart with the current configuration.
func (s *server) record(ctx context.Context) (settings, error) {
	info, err := s.discover(ctx)
	if err != nil {
		return nil, err
	}
	if s.memory.recorded != s.process {
		if err := s.host.RememberUnit(ctx, s.Dir, s.process); err != nil {
			return nil, err
		}
		s.memory.recorded = s.process
	}
	return info, s.save()
}

// atHome reports whether the state was recorded for this directory on this node.
func (s *server) atHome() bool {
	return s.Dir == s.partition.Directory && slices.Contains(s.Addresses, s.host.Address)
}

// relocate adapts state that comes from another node or directory. The original is not modified.
func (s *server) relocate(ctx context.Context) {
	if s.atHome() {
		return
	}
	if s.Unit != nil && s.Dir == s.partition.Directory {
		s.relocateInUnit(ctx)
		return
	}
	s.Unit, s.Config = nil, ""
	bind, _ := s.host.Rebind(ctx, strings.Fields(s.Settings["bind"]), s.Addresses, s.Advertised) // see checkAddresses
	s.Settings, s.Advertised = s.Settings.with(settings{"bind": strings.Join(bind, " ")}), s.host.Advertised
	s.Settings["aclfile"], s.ReplicaOf = s.path("aclfile"), ""
	for name, value := range s.Settings {
		if relative, ok := strings.CutPrefix(value, s.Dir+"/"); ok && !isSecret(name) {
			s.Settings[name] = relative
		}
	}
	if log := s.Settings["logfile"]; strings.Contains(log, "/") && !s.account.CanWrite(filepath.Dir(log)) {
		s.Settings["logfile"] = ""
	}
	s.Dir, s.Addresses = s.partition.Directory, s.host.Addresses(ctx)
}

// useDefaults configures a directory without a state file: a new one, or one with restored data files.
func (s *server) useDefaults(ctx context.Context) error {
	port, err := s.host.PortFor(s.partition.Name)
	if err != nil {
		return err
	}
	password, err := s.host.Password(s.partition.Name)
	s.Dir, s.Addresses = s.partition.Directory, s.host.Addresses(ctx)
	s.Settings = settings{"bind": s.host.Address, "port": fmt.Sprint(port), "requirepass": password,
		"appendonly": "yes", "appendfsync": "always", "save": ""}
	return err
}

func (s *server) checkPorts() error {
	for _, name := range []string{"port", "tls-port"} {
		for _, address := range strings.Fields(s.Settings["bind"]) {
			port := int(s.Settings.number(name))
			if port == 0 || strings.HasPrefix(address, "-") {
				continue
			}
			if err := dbhost.CheckPort(strings.Replace(address, "::*", "::", 1), port); err != nil {
				return err
			}
		}
	}
	return nil
}

// standbyOverrides hide a standby from clients and make it keep everything that it receives.
func (s *server) standbyOverrides() settings {
	overrides := settings{"port": "0", "tls-port": "0", "tls-replication": "no",
		"replica-announce-port": "0", "replica-announce-ip": "", "masteruser": "", "masterauth": "", "save": "",
		"replica-read-only": "yes", "replica-ignore-maxmemory": "yes", "replica-serve-stale-data": "yes",
		"repl-diskless-load": "disabled", "repl-timeout": replicationTimeout, "dual-channel-replication-enabled": "no",
		"propagation-error-behavior": "panic",
		// The driver syncs the file at each poll and in Prove. With everysec, Redis would hold writes in memory for up
		// to 2 s while its own fsync runs: Prove would wait for them, and a standby that is stopped would lose them.
		"appendfsync": "no",
		// A standby may wait for hours, so its append-only file must not grow without bound.
		"auto-aof-rewrite-percentage": "100", "auto-aof-rewrite-min-size": "67108864"}
	if s.Unit != nil {
		overrides["bind"] = "127.0.0.1" // see startBlock
	}
	maps.DeleteFunc(overrides, func(name, _ string) bool {
		_, supported := s.Settings[name]
		return !supported
	})
	return overrides
}

// effective returns the settings for the server's current phase.
func (s *server) effective() settings {
	if s.isStandby() {
		return s.Settings.with(s.standbyOverrides())
	}
	return s.Settings.with(nil)
}

func (s *server) writeConfig(values settings) error {
	if values["aclfile"] == aclFile {
		if err := s.account.WriteFile(s.resolve(aclFile), s.renderUsers()); err != nil {
			return err
		}
	}
	return s.account.WriteFile(filepath.Join(s.Dir, configFile), s.render(values))
}

func (s *server) renderUsers() []byte { return []byte(strings.Join(s.Users, "\n") + "\n") }

func (s *server) service(command ...string) dbhost.Server {
	return dbhost.Server{Partition: s.partition.Name, Dir: s.partition.Directory, Account: s.account,
		Command: command, StopSignal: syscall.SIGTERM, Umask: s.Umask, Log: s.path("logfile")}
}

// launch starts the server and connects. The server may still be loading data when launch returns.
func (s *server) launch(ctx context.Context, binary string) (err error) {
	if _, err := s.account.MakeRunDir(s.Dir); err != nil {
		return err
	}
	if err := s.writeConfig(s.effective()); err != nil {
		return err
	}
	service := s.service(binary, filepath.Join(s.Dir, configFile), "--unixsocket", s.privateSocket())
	if s.process, err = s.host.Launch(ctx, service); err != nil {
		return err
	}
	return s.awaitConnection(ctx)
}

func (s *server) awaitConnection(ctx context.Context) error {
	return dbhost.Poll(ctx, "Redis to accept connections", func() (bool, error) {
		err := s.connect(ctx)
		if errors.Is(err, errNotListening) && s.process.Alive() {
			return false, nil
		}
		return true, s.explain(ctx, err)
	})
}

// explain replaces a connection error with the server's last log lines if it has exited.
func (s *server) explain(ctx context.Context, err error) error {
	if err == nil || errors.Is(err, errDenied) || errors.Is(err, errFull) || !s.exits(ctx) {
		return err
	}
	return s.host.Exited(ctx, s.service(), s.path("logfile"))
}

// exits reports whether the process has exited or does so shortly.
func (s *server) exits(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, exitGrace)
	defer cancel()
	return s.process.Wait(ctx) == nil
}

// publishSocket links the configured Unix socket path to the private socket. Redis has only one socket and cannot
// change it at runtime, so this is how a promoted standby admits local clients.
func (s *server) publishSocket(ctx context.Context) error {
	path, private := s.path("unixsocket"), s.privateSocket()
	if path == "" || s.client.endpoint.Address != private || !s.account.ProvideSocketDir(filepath.Dir(path)) {
		return nil
	}
	parent, err := os.Stat(filepath.Dir(path))
	if err != nil {
		return err
	}
	return s.account.Do(func() error {
		// The socket is no more accessible than it would be in the configured directory.
		if err := os.Chmod(filepath.Dir(private), 0o700|parent.Mode()&0o011); err != nil {
			return err
		}
		if conn, err := s.account.Dial(ctx, "unix", path); err == nil {
			return conn.Close() // already linked, or another server's
		}
		if err := removeSocket(path); err != nil {
			return err
		}
		return os.Symlink(private, path)
	})
}

// removeSocket removes a socket or a link to one, but no other kind of file.
func removeSocket(path string) error {
	if info, err := os.Lstat(path); err != nil || info.Mode()&(os.ModeSocket|os.ModeSymlink) == 0 {
		return nil
	}
	return destroy.Remove(path, staleSocket)
}

// unpublishSocket undoes publishSocket.
func (s *server) unpublishSocket() error {
	if target, _ := os.Readlink(s.path("unixsocket")); target != s.privateSocket() {
		return nil
	}
	return s.account.Remove(s.path("unixsocket"), staleSocket)
}

// syncAOF flushes the append-only files to disk, regardless of appendfsync.
func (s *server) syncAOF() error {
	dir := s.aofDir()
	return s.account.Do(func() error {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, entry := range entries {
			// Redis deletes superseded files in the background.
			if err := dbhost.Sync(filepath.Join(dir, entry.Name())); err != nil && !dbhost.Absent(err) {
				return err
			}
		}
		return errors.Join(dbhost.Sync(dir), dbhost.Sync(s.resolve(".")))
	})
}
