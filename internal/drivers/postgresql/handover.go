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

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// Details returns the server's version, and its log directory if it has one. It reads only the recorded state.
func (d *Driver) Details(p driver.Partition) (version, log string) {
	var s state
	if _, err := dbhost.LoadState(p.Directory, &s); err != nil || s.Settings == nil {
		return "", ""
	}
	if s.Settings["logging_collector"] == "on" {
		log = resolve(p.Directory, s.Settings["log_directory"])
	}
	log = cmp.Or(log, d.newServer(p).unitLog())
	number := s.number("server_version_num")
	return fmt.Sprintf("postgresql %d.%d", number/10000, number%10000), log
}

// HandOver removes the driver's traces from a released server, which keeps running. It returns the steps that make
// the server start at boot.
func (d *Driver) HandOver(ctx context.Context, p driver.Partition) ([]hostcmd.Step, error) {
	defer d.lock(p).mu.Unlock()
	s, err := d.load(p)
	if err != nil {
		return nil, err
	}
	if s.Unit != nil {
		return nil, s.removeTraces() // it stays in its unit
	}
	// The state is gone if the call is repeated. For a server that does not answer, the recorded one suffices.
	if s.connect(ctx) == nil {
		defer s.disconnect()
		err = s.discover(ctx)
	} else {
		err = s.findPrograms(ctx)
	}
	if err != nil {
		return nil, err
	}
	steps, hasUnit := s.host.ReturnToUnit(ctx, p.Directory, s.process)
	service, withheld := s.standalone()
	switch c, isDebian := s.ownCluster(debianClusters(debianRoot)); {
	case isDebian && !hasUnit:
		steps = s.host.HandOver(service, s.process, c.successor(ctx), len(withheld) == 0)
	case isDebian && !c.startsAutomatically():
		steps = []hostcmd.Step{c.successor(ctx).Prepare()}
	case !hasUnit:
		next, err := s.successor(ctx, service)
		if err != nil {
			return nil, err
		}
		steps = s.host.HandOver(service, s.process, next, len(withheld) == 0)
		if len(withheld) > 0 {
			steps = slices.Insert(steps, 0, hostcmd.Step{Reason: "these settings are only on the server's command " +
				"line, so add them to its " + mainFile + ": " + strings.Join(withheld, ", ")})
		}
	}
	return steps, s.removeTraces()
}

// standalone describes how to run the server without the driver. It withholds the command-line options that may be
// secret, and returns their names.
func (s *server) standalone() (service dbhost.Server, withheld []string) {
	command := []string{filepath.Join(s.Bin, "postgres"), "-D", s.partition.Directory}
	options := settings{}
	maps.Copy(options, s.Options)
	delete(options, "data_directory")
	for _, name := range []string{"config_file", "hba_file", "ident_file"} {
		delete(options, name)
		if path := s.Settings[name]; path != "" && !slices.Contains(s.configFiles(), path) {
			options[name] = path
		}
	}
	for _, name := range slices.Sorted(maps.Keys(options)) {
		if slices.Contains(observedSettings, name) {
			command = append(command, "-c", name+"="+options[name])
		} else {
			withheld = append(withheld, name)
		}
	}
	return s.service(command...), withheld
}

// configFiles returns the default paths of the configuration files.
func (s *server) configFiles() []string {
	return []string{s.path(mainFile), s.path(hbaFile), s.path(identFile)}
}

// successor chooses a Debian cluster if the host has Debian's tools and the configuration can be copied to one.
func (s *server) successor(ctx context.Context, service dbhost.Server) (dbhost.Successor, error) {
	version := fmt.Sprint(s.number("server_version_num") / 10000)
	const withoutOptions = 3
	fits := len(service.Command) == withoutOptions && s.Bin == "/usr/lib/postgresql/"+version+"/bin" &&
		cmdline.IsPlain(service.Dir) && dbhost.Exists("/usr/bin/pg_conftool")
	for _, path := range s.configFiles() {
		text, err := s.account.ReadFile(path)
		fits = fits && err == nil && !refersToFiles.Match(text)
	}
	if !fits || !s.host.Systemd {
		return service.NewUnit("postgresql", splitList(s.Settings["unix_socket_directories"])), nil
	}
	return s.debianSuccessor(ctx, debianRoot, version), s.hideSecrets()
}

// refersToFiles matches an include directive or an @file, whose path may be relative to the configuration file.
var refersToFiles = regexp.MustCompile(`(?im)^\s*include|^\s*(local|host)[^#\n]*[\s,]@`)

// debianSuccessor registers the directory as a Debian cluster. pg_createcluster is unsuitable, because that tool
// deletes the data directory after a partial failure, and overwrites settings such as log_line_prefix.
func (s *server) debianSuccessor(ctx context.Context, root, version string) dbhost.Successor {
	c := debianCluster{version: version, dataDir: s.partition.Directory, owner: s.account}
	name := s.partition.Name
	if filepath.Dir(c.dataDir) == "/var/lib/postgresql/"+version {
		name = filepath.Base(c.dataDir)
	}
	c.name = dbhost.FreeName(name, func(name string) bool {
		return dbhost.Exists(filepath.Join(root, version, name, mainFile))
	})
	// If the server ran on this host before, reuse the old cluster's name to replace the outdated configuration.
	for _, old := range debianClusters(root) {
		if old.version == version && old.dataDir == c.dataDir && !strings.Contains(old.name, "-") {
			c.name = old.name
		}
	}
	conf, user := filepath.Join(root, c.String()), s.account.Name
	install := func(mode string, paths ...string) cmdline.Command {
		return hostcmd.As(user, "install", "--backup=numbered", "-m", mode).WithAll(paths)
	}
	set := func(name, value string) cmdline.Command {
		return hostcmd.Root("pg_conftool", version, c.name, "set", name, value)
	}
	c.confDir = conf
	// pg_upgradecluster copies only these three files, and Debian's psql needs a world-readable postgresql.conf. The
	// originals become links, which the server follows until the next restart. No outdated copy remains.
	next := c.successor(ctx,
		hostcmd.Root("install", "-d", "-o", user, filepath.Dir(conf), conf),
		install("640", s.path(hbaFile), s.path(identFile), conf),
		install("644", s.path(mainFile), conf),
		set("data_directory", c.dataDir), set("port", cmp.Or(s.configured()["port"], s.Settings["port"])),
		set("hba_file", filepath.Join(conf, hbaFile)), set("ident_file", filepath.Join(conf, identFile)),
		hostcmd.As(user, "ln", "-sf", filepath.Join(conf, mainFile), filepath.Join(conf, hbaFile),
			filepath.Join(conf, identFile), c.dataDir))
	next.Guard = cmdline.All(hostcmd.Root("test", "-L", s.path(identFile)), next.Guard)
	next.Cleanup = []cmdline.Command{hostcmd.As(user, "rm").WithAll(s.configFiles())}
	return next
}

// maybeSecret matches the names of settings whose values may hold a password: connection strings, shell commands, and
// those of extensions and applications.
var maybeSecret = regexp.MustCompile(`conninfo$|_command$|\.`)

// hideSecrets moves the settings that may be secret to postgresql.auto.conf, which stays private, and which
// pg_upgradecluster also copies. The effective configuration does not change.
func (s *server) hideSecrets() error {
	text, err := s.account.ReadFile(s.path(mainFile))
	auto, autoErr := s.account.ReadFile(s.path(autoFile))
	if err != nil || autoErr != nil && !dbhost.Absent(autoErr) {
		return errors.Join(err, autoErr)
	}
	public, secret := splitSecrets(text)
	if len(secret) == 0 {
		return nil
	}
	if err := s.account.WriteFile(s.path(autoFile), append(secret, auto...)); err != nil {
		return err
	}
	return s.account.WriteFile(s.path(mainFile), public)
}

// splitSecrets separates the assignments that may be secret from a configuration, even if they are commented out.
func splitSecrets(text []byte) (public, secret []byte) {
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSuffix(line, "\n")
		name, _ := parseLine(line)
		if bare := strings.TrimLeft(line, "# \t"); name == "" && quotedAssignment.MatchString(bare) {
			name, _ = parseLine(bare)
		}
		if maybeSecret.MatchString(name) {
			secret, line = fmt.Appendln(secret, line), "# see "+autoFile+" for "+name
		}
		public = fmt.Appendln(public, line)
	}
	return public, secret
}

// quotedAssignment matches the assignment of a string that is not empty.
var quotedAssignment = regexp.MustCompile(`^[\w.]+\s*=\s*'[^']`)

var (
	driverComments = regexp.MustCompile(`(?m) ` + marker + `$|^` + inlinedMarker + `.*\n`)
	driverMapName  = regexp.MustCompile(`(?m)(^|map=)naradctl_plane\b`)
)

// removeTraces deletes the driver's comments and state, and its socket directory from the command line that
// "pg_ctl restart" repeats. That directory does not exist after a reboot.
func (s *server) removeTraces() error {
	for _, path := range append(s.configFiles(), s.path(autoFile), s.path("postmaster.opts")) {
		text, err := s.account.ReadFile(path)
		if dbhost.Absent(err) {
			continue
		}
		if err != nil {
			return err
		}
		if clean := withoutTraces(string(text), s.runDir()); clean != string(text) {
			if err := s.account.WriteFile(path, []byte(clean)); err != nil {
				return err
			}
		}
	}
	return s.account.Remove(s.path(dbhost.StateFile), destroy.Scratch("the driver's state of a released server"))
}

func withoutTraces(text, runDir string) string {
	text = regexp.MustCompile(` "-k" "`+regexp.QuoteMeta(runDir)+`[^"]*"`).ReplaceAllString(text, "")
	return driverMapName.ReplaceAllString(driverComments.ReplaceAllString(text, ""), "${1}local_superuser")
}
