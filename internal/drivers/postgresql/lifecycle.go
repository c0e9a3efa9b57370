package postgresql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// create initializes an empty directory. It builds the instance in a sibling directory and renames that, so a crash
// leaves no partial instance.
func (s *server) create(ctx context.Context) error {
	dir := s.partition.Directory
	empty, err := dbhost.Empty(dir)
	if err != nil || !empty {
		return err
	}
	if s.account, err = s.host.NewAccount("postgres"); err != nil {
		return err
	}
	port, portErr := s.host.PortFor(s.partition.Name)
	password, passwordErr := s.host.Password(s.partition.Name)
	temp := dir + ".initdb"
	err = errors.Join(portErr, passwordErr, s.usePrograms(ctx, 0), destroy.RemoveAll(temp, initdbOutput))
	if err != nil {
		return err
	}
	defer destroy.RemoveAll(temp, initdbOutput)
	if err := errors.Join(dbhost.CheckPort(s.host.Address, port), s.account.MakeDir(temp)); err != nil {
		return err
	}
	login := cmp.Or(s.host.Login, "postgres")
	args := []string{"--pgdata", temp, "--username", login, "--auth", "reject", "--encoding", "UTF8",
		"--locale", "C.UTF-8", "--data-checksums"}
	if password != "" {
		run, err := s.account.MakeRunDir(dir)
		if err != nil {
			return err
		}
		defer dbhost.RemoveRunDir(run)
		file := filepath.Join(run, "password")
		if err := s.account.WriteFile(file, []byte(password)); err != nil {
			return err
		}
		args = append(args, "--pwfile", file)
	}
	if _, err := s.run(ctx, "initdb", args...); err != nil {
		return err
	}
	text, err := s.account.ReadFile(filepath.Join(temp, mainFile))
	if err != nil {
		return err
	}
	err = s.writeConfig(temp, map[string][]byte{
		mainFile:  override(text, nil, settings{"listen_addresses": s.host.Address, "port": fmt.Sprint(port)}),
		hbaFile:   []byte(driverRule(login) + "local all all peer\nhost all all all scram-sha-256\n"),
		identFile: []byte(driverMap(s.account.Name, login)),
	})
	if err != nil {
		return err
	}
	// Unlike os.Rename, the system call replaces an empty directory.
	if err := syscall.Rename(temp, dir); err != nil {
		return fmt.Errorf("rename %s: %w", temp, err)
	}
	return dbhost.Sync(filepath.Dir(dir))
}

// driverRule and driverMap let the server's operating system user log in locally as the driver's role.
func driverRule(login string) string {
	return "local all,replication " + hbaToken(login) + " peer map=naradctl_plane\n"
}

func driverMap(user, login string) string {
	return "naradctl_plane " + hbaToken(user) + " " + hbaToken(login) + "\n"
}

func hbaToken(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// prepareFiles is the part of configure that does not depend on the configuration.
func (s *server) prepareFiles(ctx context.Context) error {
	if err := s.findPrograms(ctx); err != nil {
		return err
	}
	if err := s.unpackWAL(); err != nil {
		return err
	}
	return s.hideTimelines()
}

// configure prepares a stopped directory, which may be a copy from elsewhere, and returns the server's arguments.
func (s *server) configure(ctx context.Context) ([]string, error) {
	dir := s.partition.Directory
	if err := s.prepareFiles(ctx); err != nil {
		return nil, err
	}
	if s.Settings != nil && !s.atHome() {
		if s.Phase == serving {
			if err := s.applyEdits(); err != nil {
				return nil, err
			}
		}
		if err := s.rewriteConfig(ctx); err != nil {
			return nil, err
		}
	}
	options := settings{"config_file": s.Settings["config_file"]}
	if s.Settings == nil {
		options["config_file"] = s.findConfig()
	}
	for _, name := range []string{"hba_file", "ident_file"} {
		if path := s.Settings[name]; path != "" && filepath.Dir(path) != dir {
			options[name] = path
		}
	}
	maps.Copy(options, s.Options)
	options["data_directory"] = dir
	args := []string{"-D", dir}
	for _, name := range slices.Sorted(maps.Keys(options)) {
		args = append(args, "-c", name+"="+options[name])
	}
	return args, nil
}

// rewriteConfig relocates the state, and saves it with the configuration files for its phase.
func (s *server) rewriteConfig(ctx context.Context) error {
	s.relocate(ctx)
	if err := s.applyConfig(s.Phase != serving); err != nil {
		return err
	}
	return s.save()
}

// configuredValue returns the value that a server started with args would give a setting.
func (s *server) configuredValue(ctx context.Context, name string, args []string) (string, error) {
	return s.run(ctx, "postgres", append([]string{"-C", name}, args...)...)
}

// findConfig locates the configuration of a server that the driver has never seen running: in the data directory, or
// else at the config_file of the last command line, as on Debian.
func (s *server) findConfig() string {
	last, _ := s.account.ReadFile(s.path("postmaster.opts")) // without it, the default applies
	_, rest, found := strings.Cut(string(last), `"config_file=`)
	if path, _, _ := strings.Cut(rest, `"`); found && !dbhost.Exists(s.path(mainFile)) {
		return path
	}
	return s.path(mainFile)
}

func (s *server) checkPorts() error {
	for _, address := range splitList(s.Settings["listen_addresses"]) {
		if err := dbhost.CheckPort(address, s.number("port")); err != nil {
			return err
		}
	}
	return nil
}

func (s *server) service(command ...string) dbhost.Server {
	return dbhost.Server{Partition: s.partition.Name, Dir: s.partition.Directory, Account: s.account,
		Command: command, StopSignal: syscall.SIGINT, Before: metaUnit, Directives: oomProtection, Log: s.unitLog()}
}

// oomProtection makes the kernel kill a backend rather than the postmaster, as under Debian's unit. The variable makes
// each child reset the score that it inherits.
var oomProtection = []string{"OOMScoreAdjust=-900", "Environment=PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj"}

// start launches a stopped server. It does not wait until it is ready.
func (s *server) start(ctx context.Context) error {
	dir := s.partition.Directory
	if s.host.KeptUnit(dir) != "" {
		return s.startInUnit(ctx)
	}
	args, err := s.configure(ctx)
	if err != nil {
		return err
	}
	// The backends of a killed postmaster would keep a new one from starting.
	if err := errors.Join(s.memory.stopped.Wait(ctx), Program.Kill(ctx, dir)); err != nil {
		return err
	}
	if err := s.host.AwaitAddresses(ctx, splitList(s.Settings["listen_addresses"])); err != nil {
		return err
	}
	if err := s.yieldPort(ctx); err != nil {
		return err
	}
	if s.Phase == serving {
		if s.process, err = s.host.StartUnit(ctx, Program, dir); err != nil || s.running() {
			return err
		}
	}
	// A server with the same port on another address can take a shared socket between the check and the launch.
	// The second check sees that, and leaves the directory out.
	if err = s.launch(ctx, args); err != nil && socketLock.MatchString(err.Error()) {
		err = s.launch(ctx, args)
	}
	return err
}

var socketLock = regexp.MustCompile(`\.s\.PGSQL\.\d+\.lock`)

// launch starts the postmaster and waits until it has bound its sockets.
func (s *server) launch(ctx context.Context, args []string) error {
	sockets, err := s.socketDirs(ctx, args)
	if err != nil {
		return err
	}
	command := slices.Concat([]string{filepath.Join(s.Bin, "postgres")}, args, []string{"-k", sockets})
	if s.process, err = s.host.Launch(ctx, s.service(command...)); err != nil {
		return err
	}
	s.publishPID(debianClusters(debianRoot))
	return s.awaitSockets(ctx)
}

// awaitSockets waits until the postmaster is listening. The postmaster reports a status only after binding the sockets.
func (s *server) awaitSockets(ctx context.Context) error {
	return dbhost.Poll(ctx, "PostgreSQL to bind its sockets", func() (bool, error) {
		if !s.process.Alive() {
			return false, s.host.Exited(ctx, s.service(), "")
		}
		status, _ := s.postmaster()
		return status != "", nil
	})
}

// socketDirs returns the private socket directory, followed by the configured ones that are usable on this host. It
// also checks the TCP ports, because PostgreSQL only warns if it gets some of them but not all.
func (s *server) socketDirs(ctx context.Context, args []string) (string, error) {
	configured := server{state: state{Settings: settings{}}}
	for _, name := range []string{"port", "listen_addresses", "unix_socket_directories"} {
		value, err := s.configuredValue(ctx, name, args)
		if err != nil {
			return "", err
		}
		configured.Settings[name] = value
	}
	if err := configured.checkPorts(); errors.Is(err, syscall.EADDRINUSE) {
		return "", err
	}
	private, err := s.account.MakeRunDir(s.partition.Directory)
	dirs := []string{private}
	for _, dir := range splitList(configured.Settings["unix_socket_directories"]) {
		if dir[0] != '@' {
			dir = resolve(s.partition.Directory, dir)
		}
		if conn, err := s.account.Dial(ctx, "unix", socketPath(dir, configured.number("port"))); err == nil {
			_ = conn.Close() // it belongs to a server with the same port on another address
		} else if dir[0] == '@' || s.account.ProvideSocketDir(dir) {
			dirs = append(dirs, dir)
		}
	}
	return strings.Join(dirs, ","), err
}

// tryConnect connects unless the server is still starting.
func (s *server) tryConnect(ctx context.Context) (connected bool, err error) {
	if !s.process.Alive() {
		return false, s.host.Exited(ctx, s.service(), "")
	}
	switch status, _ := s.postmaster(); {
	case status == "standby" && dbhost.Exists(s.path(standbySignal)):
		return false, errStandby
	case status != "ready":
		return false, nil
	}
	if err = s.resumeSession(ctx); hasCode(err, codeStartingUp) {
		return false, nil
	}
	return err == nil, err
}

func (s *server) awaitConnection(ctx context.Context) error {
	return dbhost.Poll(ctx, "PostgreSQL to accept connections", func() (bool, error) { return s.tryConnect(ctx) })
}

// stop records the configuration of a running server and shuts it down.
func (s *server) stop(ctx context.Context) error {
	if s.Phase != serving {
		// A standby is either disposable or has flushed the WAL that Prove saw.
		s.memory.stopped = s.process
		return errors.Join(s.host.StopKeptUnit(ctx, s.partition.Directory), s.process.Signal(syscall.SIGQUIT))
	}
	// A server that refuses connections must still stop. Its configuration was recorded when it last answered.
	if s.connect(ctx) == nil {
		defer s.disconnect()
		if err := s.record(ctx); err != nil {
			return err
		}
		// Clients are still served during this checkpoint, which shortens the final one.
		_, _ = s.conn.Exec(ctx, "checkpoint")
	}
	if err := s.shutDown(ctx); err != nil || !s.atHome() {
		return err
	}
	if err := s.readConfig(); err != nil {
		return err
	}
	return s.save()
}
