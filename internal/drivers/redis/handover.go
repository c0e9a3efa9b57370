package redis

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// What Debian's package installs.
const (
	packagedUnit   = "redis-server.service"
	packagedConfig = "/etc/redis/redis.conf"
	packagedDir    = "/var/lib/redis"
)

// Servers returns the process IDs of the host's servers, by data directory.
func (*Driver) Servers() (map[string]int, error) { return Program.RunningPIDs() }

// Details returns the server's version, and its log file if it has one. It reads only the recorded state.
func (d *Driver) Details(p driver.Partition) (version, log string) {
	if s := d.recorded(p); s != nil {
		return s.Version, s.path("logfile")
	}
	return "", ""
}

// Vacate returns the steps that free a directory and ports from servers that are proven empty.
func (d *Driver) Vacate(ctx context.Context, p driver.Partition, ports []int) (steps []hostcmd.Step) {
	servers, _ := Program.Running() // the preflight still reports what is in the way
	for _, dir := range slices.Sorted(maps.Keys(servers)) {
		if dir != p.Directory && !servers[dir].HoldsPort(ports) {
			continue
		}
		unit := dbhost.OwnUnit(ctx, servers[dir])
		if unit == "" || dbhost.Exists(filepath.Join(dir, dbhost.StateFile)) {
			continue
		}
		if err := d.checkEmpty(ctx, driver.Partition{Name: p.Name, Directory: dir}); err != nil {
			reason := fmt.Sprintf("%s is in the way, and may be in use: %v", unit, err)
			steps = append(steps, hostcmd.Step{Reason: reason})
			continue
		}
		// After a release, the same unit may run the moved server.
		mainPID := cmdline.New("systemctl", "show", "--value", "--property", "MainPID", unit)
		commands := []cmdline.Command{
			hostcmd.Prints(mainPID, fmt.Sprint(servers[dir].PID)),
			hostcmd.Root("systemctl", "disable", unit), dbhost.StopOnly(unit),
		}
		effect := "stops that server and keeps it from starting at boot"
		if dir == p.Directory && holdsOnlySnapshot(dir) {
			effect += ", and renames its directory"
			commands = append(commands, setAside(dir)) // the server writes a snapshot as it stops
		}
		steps = append(steps, hostcmd.Step{
			Reason: "the empty server of " + unit + " is in the way", Command: cmdline.All(commands...),
			Effect: effect,
		})
	}
	if _, runs := servers[p.Directory]; !runs && holdsEmptySnapshot(ctx, p.Directory) {
		steps = append(steps, hostcmd.Step{
			Reason: p.Directory + " holds the snapshot of an empty server", Command: setAside(p.Directory),
			Effect: "renames that directory",
		})
	}
	return steps
}

// DisableAutostart implements contract.Hooks for Debian's unit.
func (*Driver) DisableAutostart(ctx context.Context, dir string) []hostcmd.Step {
	owner, err := dbhost.Owner(packagedConfig)
	if err != nil || dir != packagedDir {
		return nil
	}
	text, _ := owner.ReadFile(packagedConfig) // the agent also finds the unit of a running server
	if !servesPackagedDir.Match(text) || hostcmd.UnitProperty(ctx, packagedUnit, "UnitFileState") != "enabled" {
		return nil
	}
	return []hostcmd.Step{hostcmd.DisableUnit(packagedUnit)}
}

// setAside returns the command that renames a directory. Once it has run, repeating it changes nothing.
func setAside(dir string) cmdline.Command {
	to := dir + "." + dbhost.FreeName("unused", func(name string) bool { return dbhost.Exists(dir + "." + name) })
	return hostcmd.Root("mv", "-nT", dir, to)
}

// checkEmpty returns nil only if a running server has no keys, functions, clients or replication.
func (d *Driver) checkEmpty(ctx context.Context, p driver.Partition) error {
	s, err := d.connect(ctx, p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	info, err := s.client.info(ctx)
	if err != nil {
		return err
	}
	for _, count := range keyCountsOf(info) {
		if count > 0 {
			return errors.New("it holds data")
		}
	}
	if info["loading"] != "0" || info["role"] != "master" || info["cluster_enabled"] == "1" ||
		info.number("connected_slaves") > 0 || info.number("connected_clients") > 1 {
		return errors.New("it has clients, is loading, or takes part in replication")
	}
	return nil
}

func holdsOnlySnapshot(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() != "dump.rdb" })
}

// holdsEmptySnapshot reports whether a directory's only entry is a snapshot without keys.
func holdsEmptySnapshot(ctx context.Context, dir string) bool {
	const maxEmptyBytes = 256 // the header and the auxiliary fields
	dump := filepath.Join(dir, "dump.rdb")
	info, err := os.Lstat(dump)
	if err != nil || !filepath.IsAbs(dir) || !info.Mode().IsRegular() || info.Size() > maxEmptyBytes ||
		!holdsOnlySnapshot(dir) {
		return false
	}
	owner, err := dbhost.Owner(dump)
	if err != nil {
		return false
	}
	out, err := owner.Run(ctx, "redis-check-rdb", dump)
	return err == nil && strings.Contains(out, "[info] 0 keys read")
}

// HandOver gives a released server, which keeps running, a configuration file of its own. It returns the steps that
// make the server start at boot. The state file stays, because a later adoption needs it to start a stopped server.
func (d *Driver) HandOver(ctx context.Context, p driver.Partition) ([]hostcmd.Step, error) {
	defer d.lock(p).mu.Unlock()
	s, err := d.load(p)
	if err != nil {
		return nil, err
	}
	s.memory.known.Store(nil) // a later adoption may find the server in another unit
	if s.Unit != nil {
		s.Unit = nil // the files in /etc are the operator's from now on, and must never be replaced by this record
		return nil, s.save()
	}
	if steps, hasUnit := s.host.ReturnToUnit(ctx, p.Directory, s.process); hasUnit {
		return steps, nil
	}
	if s.Settings == nil {
		return nil, errors.New("the server's configuration was never recorded")
	}
	s.Dir = p.Directory
	config, err := s.writeOwnConfig()
	if err != nil {
		return nil, err
	}
	binary, _, err := s.currentBinary(ctx)
	if err != nil {
		return nil, err
	}
	service := s.service(binary, config)
	next := service.NewUnit("redis", []string{filepath.Dir(s.path("unixsocket"))})
	if s.fitsPackagedUnit(ctx, binary) {
		next = dbhost.Successor{Unit: packagedUnit, Setup: []cmdline.Command{
			hostcmd.As(s.account.Name, "install", "--backup=numbered", "-m", "640", config, packagedConfig),
		}}
	}
	// A restart would empty a server without persistence.
	persists := s.Settings["appendonly"] == "yes" || s.Settings["save"] != ""
	restart := persists && !strings.Contains(s.Settings["shutdown-on-sigterm"], "nosave")
	return s.host.HandOver(service, s.process, next, restart), nil
}

// writeOwnConfig writes the configuration without the driver's comment and returns its path: redis.conf in the data
// directory, unless that is another file. The generated file stays, because operators' units may name it.
func (s *server) writeOwnConfig() (string, error) {
	_, text, _ := bytes.Cut(s.render(s.Settings), []byte("\n"))
	generated, own := filepath.Join(s.Dir, configFile), filepath.Join(s.Dir, "redis.conf")
	if err := s.account.WriteFile(generated, text); err != nil {
		return "", err
	}
	if existing, err := s.account.ReadFile(own); !dbhost.Absent(err) && !bytes.Equal(existing, text) {
		return generated, nil
	}
	return own, s.account.WriteFile(own, text)
}

var (
	servesPackagedDir = regexp.MustCompile(`(?m)^dir "?` + packagedDir + `/?"?\s*$`)
	// packagedPath matches the files that the sandbox of the packaged unit lets the server write.
	packagedPath = regexp.MustCompile(`^$|^(/var/lib|/var/log|/var/run|/run|/etc)/redis/`)
)

// fitsPackagedUnit reports whether Debian's unit is meant for this directory, and its sandbox admits the server.
func (s *server) fitsPackagedUnit(ctx context.Context, binary string) bool {
	text, _ := s.account.ReadFile(packagedConfig) // without it, the package is not installed
	loadsModule := func(line string) bool { return strings.HasPrefix(line, "loadmodule") }
	return s.Dir == packagedDir && s.account.Name == "redis" && binary == "/usr/bin/redis-server" &&
		servesPackagedDir.Match(text) && !slices.ContainsFunc(s.Directives, loadsModule) &&
		packagedPath.MatchString(s.path("logfile")) && packagedPath.MatchString(s.path("unixsocket")) &&
		packagedPath.MatchString(s.path("aclfile")) &&
		hostcmd.UnitProperty(ctx, packagedUnit, "LoadState") == "loaded" &&
		hostcmd.UnitProperty(ctx, packagedUnit, "MainPID") == "0"
}
