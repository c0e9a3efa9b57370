package redis

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbaudit"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// Installations finds the host's running and configured servers.
type Installations struct{}

// ServersIn implements dbhost.NeighborFinder.
func (Installations) ServersIn(ctx context.Context, dir string) ([]dbhost.Neighbor, error) {
	none := server{partition: driver.Partition{Directory: dir}}
	return none.neighbors(ctx, readInstallations("/etc"), "")
}

// CheckNeighbors implements contract.Tenancy.
func (d *Driver) CheckNeighbors(ctx context.Context, p driver.Partition) []error {
	s, err := d.load(p)
	if dbhost.Absent(err) {
		return nil
	}
	var found []dbhost.Neighbor
	if err == nil {
		err = s.checkWorkDir()
	}
	if err == nil {
		s.Dir = p.Directory
		found, err = s.neighbors(ctx, readInstallations("/etc"), d.host.RememberedUnit(p.Directory))
	}
	if err != nil {
		return []error{err}
	}
	return d.host.NeighborBlockers(ctx, p.Directory, found)
}

// checkWorkDir refuses a server that CONFIG SET dir has sent elsewhere. It would save its last writes there, and a file
// move would copy the stale files.
func (s *server) checkWorkDir() error {
	dir, _ := os.Readlink(workDir(s.process)) // a stopped server has none
	// A renamed directory has taken the state file along, whereas a copy leaves one behind.
	renamed := s.Settings == nil && dbhost.Exists(filepath.Join(dir, dbhost.StateFile))
	if !dbhost.SameFile(dir, workDir(s.process)) || dbhost.SameFile(dir, s.partition.Directory) || renamed {
		return nil
	}
	return savesElsewhere(dir, s.partition.Directory)
}

// installation describes a server according to a configuration file or a unit.
type installation struct {
	// state has the configured Dir and Settings, and the file as Config.
	state
	// unit is empty if no known unit reads the file. instance is set for an instance of a package's template unit.
	unit, instance string
	enabled        bool
	// dirs holds the arguments of all dir directives. The server enters each in turn, so all of them must exist.
	dirs     []string
	includes []string
	owner    dbhost.Account
}

var (
	instanceConfig = regexp.MustCompile(`/(redis|valkey)/(?:redis|valkey)-(\w[\w.-]*)\.conf$`)
	serverCommand  = regexp.MustCompile(`(?m)^ExecStart=\S*(?:redis|valkey)-server([ \t].*)?$`)
	unitWorkDir    = regexp.MustCompile(`(?m)^WorkingDirectory=-?(/.*)$`)
)

// readInstallations reads the administrator's units and the packages' configuration directories below etc. It starts no
// program, because it runs just before a freeze.
func readInstallations(etc string) (all []installation) {
	glob := func(patterns ...string) (paths []string) {
		for _, pattern := range patterns {
			found, _ := filepath.Glob(filepath.Join(etc, pattern)) // a malformed pattern matches nothing
			paths = append(paths, found...)
		}
		return paths
	}
	isEnabled := func(unit string) bool { return unit != "" && len(glob("systemd/system/*.wants/"+unit)) > 0 }
	for _, path := range glob("systemd/system/*.service") {
		if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
			continue // an alias, or a masked unit
		}
		text, _ := os.ReadFile(path) // an unreadable unit names no server
		if config, directives, ok := parseUnit(string(text)); ok {
			in := readInstallation(config, directives)
			in.unit, in.enabled = filepath.Base(path), isEnabled(filepath.Base(path))
			all = append(all, in)
		}
	}
	for _, path := range glob("redis/*.conf", "valkey/*.conf") {
		if slices.ContainsFunc(all, func(in installation) bool { return in.Config == path }) {
			continue
		}
		in, product := readInstallation(path, directive("include", path)), filepath.Base(filepath.Dir(path))
		if name := instanceConfig.FindStringSubmatch(path); name != nil {
			in.unit, in.instance = name[1]+"-server@"+name[2]+".service", name[2]
		} else if filepath.Base(path) == product+".conf" {
			if in.unit = product + ".service"; !isEnabled(in.unit) { // Fedora's name
				in.unit = product + "-server.service"
			}
		}
		in.enabled = isEnabled(in.unit)
		all = append(all, in)
	}
	return all
}

// parseUnit returns the configuration file of a unit that runs a server, and its whole command line as directives.
func parseUnit(text string) (config, directives string, ok bool) {
	command := serverCommand.FindStringSubmatch(strings.ReplaceAll(text, "\\\n", " "))
	if command == nil {
		return "", "", false
	}
	if dir := unitWorkDir.FindStringSubmatch(text); dir != nil {
		directives = directive("dir", dir[1])
	}
	_, args := parseDirective("server" + command[1])
	for i, arg := range args {
		if name, isOption := strings.CutPrefix(arg, "--"); isOption {
			directives += "\n" + name
		} else if i == 0 {
			config, directives = arg, directives+"\n"+directive("include", arg)
		} else {
			directives += " " + quote(arg)
		}
	}
	return config, directives, true
}

// readInstallation evaluates directives, and reads the files that they include as the owner of config.
func readInstallation(config, directives string) installation {
	owner, err := dbhost.Owner(config)
	if err != nil {
		owner = dbhost.Self()
	}
	found := (&server{account: owner}).scanConfig([]byte(directives))
	values := settings{"port": "6379"}.with(selected(found.values))
	return installation{
		state:    state{Dir: filepath.Clean(values["dir"]), Config: config, Settings: values},
		includes: slices.DeleteFunc(found.files, func(file string) bool { return file == config }),
		dirs:     found.dirs, owner: owner,
	}
}

// pathsIn returns the paths in or below dir that the configuration names. The data directory comes first.
func (in installation) pathsIn(dir string) []string {
	paths := slices.Concat([]string{in.Dir}, in.dirs, []string{in.Config}, in.includes)
	for _, name := range []string{"logfile", "pidfile", "unixsocket", "aclfile", "tls-cert-file", "tls-key-file"} {
		paths = append(paths, in.Settings[name])
	}
	return slices.DeleteFunc(paths, func(path string) bool { return !dbhost.Within(path, dir) })
}

// sharesData reports whether an installation would load the server's own snapshot or append-only file.
func (s *server) sharesData(in installation) bool {
	sameDump := filepath.Base(in.dump()) == filepath.Base(s.dump())
	sameAOF := in.Settings["appendonly"] == "yes" && dbhost.SameFile(in.manifest(), s.existingAOF())
	return s.Settings != nil && dbhost.SameFile(in.Dir, s.Dir) && (sameDump || sameAOF)
}

// isSeparate reports whether a stopped installation is another server. Many configuration files are not: the one that
// the server had before a move, a saved copy, an included fragment, or a package's default that is not in use.
func (s *server) isSeparate(in installation, all []installation) bool {
	samePort := in.Settings["port"] == s.Settings["port"] && dbhost.SameFile(in.Dir, s.Dir) &&
		(in.Settings["port"] != "0" || in.Settings["unixsocket"] == s.Settings["unixsocket"])
	switch {
	case !dbhost.Exists(in.Dir), samePort && s.sharesData(in):
		return false
	case in.enabled, in.instance != "" && !samePort && !in.includedBy(all):
		return true
	}
	hasData := dbaudit.HasKeys(in.dump()) || in.Settings["appendonly"] == "yes" && dbhost.Exists(in.manifest())
	return hasData && !s.sharesData(in)
}

// neighbors returns the other servers with files in or below the partition's directory.
func (s *server) neighbors(ctx context.Context, all []installation, ownUnit string) (found []dbhost.Neighbor, _ error) {
	dir := s.partition.Directory
	running, err := Program.Servers()
	running = slices.DeleteFunc(running, func(p dbhost.Process) bool { return p == s.process })
	advice := fmt.Sprintf("stop that server, and give it its own directory outside %s, which its unit must list in "+
		"ReadWritePaths=", dir)
	for _, in := range all {
		// A container may have a unit of the same name.
		inUnit := func(p dbhost.Process) bool {
			return in.unit != "" && p.InUnit(in.unit) && dbhost.SameFile(workDir(p), in.Dir)
		}
		own := in.unit != "" && in.unit == ownUnit || inUnit(s.process) || dbhost.SameFile(in.Config, s.Config)
		runs, paths := slices.ContainsFunc(running, inUnit), in.pathsIn(dir)
		if own || len(paths) == 0 || !runs && !s.isSeparate(in, all) {
			continue
		}
		running = slices.DeleteFunc(running, inUnit)
		n := dbhost.Neighbor{Name: cmp.Or(in.unit, "configured in "+in.Config), Path: paths[0]}
		// The command edits one file, so that file must not share directives with another server.
		onlyDirs := slices.Contains(in.dirs, paths[len(paths)-1])
		alone := len(in.includes) == 0 && !in.includedBy(all)
		if in.instance != "" && alone && paths[0] == in.Dir && onlyDirs && !s.sharesData(in) {
			n.Remedy = in.relocation(runs)
		}
		if n.Remedy.Reason = advice; n.Path != in.Dir {
			n.Remedy.Reason = fmt.Sprintf("remove that path from %s and its includes, even where it is overridden",
				cmp.Or(in.Config, in.unit))
		}
		found = append(found, n)
	}
	for _, p := range running {
		if path := p.WorkDirIn(dir); path != "" {
			found = append(found, dbhost.Neighbor{
				Name: p.Describe(ctx), Path: path, Remedy: hostcmd.Step{Reason: advice},
			})
		}
	}
	return found, err
}

func (in installation) includedBy(all []installation) bool {
	return slices.ContainsFunc(all, func(other installation) bool { return slices.Contains(other.includes, in.Config) })
}

// relocation returns the step that gives an instance of a template unit its own directory. The unit's sandbox admits
// only the package's directory, so the step also adds a drop-in.
func (in installation) relocation(runs bool) hostcmd.Step {
	if acl := in.Settings["aclfile"]; acl != "" && !filepath.IsAbs(acl) {
		return hostcmd.Step{}
	}
	product, _, _ := strings.Cut(in.unit, "-")
	prefix := "/var/lib/" + product + "-"
	to := prefix + dbhost.FreeName(in.instance, func(name string) bool { return dbhost.Exists(prefix + name) })
	dropIns := "/etc/systemd/system/" + in.unit + ".d"
	commands := []cmdline.Command{
		hostcmd.Root("install", "-d", "-m", "750", "-o", product, "-g", product, to),
		hostcmd.Root("mkdir", "-p", dropIns),
		hostcmd.WriteFile(dropIns+"/data-directory.conf", "[Service]", "ReadWritePaths="+to),
		hostcmd.Root("systemctl", "daemon-reload"), dbhost.StopOnly(in.unit),
	}
	// A file may not exist until the server has stopped, or not at all.
	move := func(from, pattern, to string) cmdline.Command {
		return hostcmd.As(product, "env", "-C", from, "find", ".", "-maxdepth", "1", "-name", pattern,
			"-exec", "mv", "-nt", to, "{}", "+")
	}
	commands = append(commands, move(in.Dir, filepath.Base(in.dump()), to))
	if in.Settings["appendonly"] == "yes" && dbhost.Exists(in.aofDir()) {
		logs := filepath.Join(to, filepath.Base(in.aofDir()))
		commands = append(commands, hostcmd.As(product, "mkdir", "-p", logs),
			move(in.aofDir(), in.aofName()+".*", logs))
	}
	// Redis enters the directory of each dir directive in turn, so an overridden one would still fail on the fence.
	commands = append(commands, hostcmd.As(cmp.Or(in.owner.Name, "root"), "sed", "-i", "--follow-symlinks",
		`s|^\s*dir\s.*|dir `+to+"|I", in.Config))
	effect := "moves that server's files to " + to
	if runs {
		commands = append(commands, hostcmd.Root("systemctl", "start", in.unit))
		effect += " and restarts it, which empties a server without persistence"
	}
	return hostcmd.Step{Command: cmdline.All(commands...), Effect: effect}
}
