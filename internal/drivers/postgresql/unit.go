package postgresql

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

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// A server that keeps Debian's unit has the same directory below /etc/postgresql on every host. A move copies that
// directory as it is, apart from listen_addresses. Until its promotion, a standby has the files of standbyConfig in
// place of the three main ones.

const unitFile = "postgresql@.service"

// mainFiles are the keys of state.Files, by the setting that holds each file's path.
var mainFiles = map[string]string{"config_file": mainFile, "hba_file": hbaFile, "ident_file": identFile}

// units implements contract.Units.
type units struct {
	dbhost.Host
	driver *Driver
}

var _ contract.Units = units{}

func (u units) InstalledUnits() []string { return u.PackagedUnits(unitFile) }

func (u units) FindUnit(ctx context.Context, p driver.Partition) (string, error) {
	s, err := u.driver.load(p)
	if err = cmp.Or(err, u.CheckGateInstallable()); err != nil {
		return "", err
	}
	clusters := debianClusters(debianRoot)
	own := slices.IndexFunc(clusters, func(c debianCluster) bool { return c.dataDir == p.Directory })
	switch {
	case u.InstalledUnits() == nil:
		return "", errors.New("this host does not have Debian's unit, " + unitFile)
	case !s.running() && s.Unit != nil && s.Dir == p.Directory:
		return s.Unit.Name, s.checkNoOtherCluster()
	case own < 0:
		return "", fmt.Errorf("no cluster in %s has its data in %s", debianRoot, p.Directory)
	case !s.running():
		return clusters[own].unit(), nil
	case !s.process.InUnit(clusters[own].unit()):
		return "", fmt.Errorf("the server does not run in %s: stop it, and start that unit", clusters[own].unit())
	}
	if err := s.connect(ctx); err != nil {
		return "", err
	}
	defer s.disconnect()
	if err := s.discover(ctx); err != nil {
		return "", err
	}
	unit := s.readUnit(clusters[own].unit())
	_, err = u.CheckConfig(s.account, unit)
	return unit.Name, err
}

// clusterOf returns the version and name of the cluster that a unit runs.
func clusterOf(unit string) (version, name string) {
	version, name, _ = strings.Cut(strings.TrimSuffix(strings.TrimPrefix(unit, "postgresql@"), ".service"), "-")
	return version, name
}

func confDirOf(unit string) string {
	version, name := clusterOf(unit)
	return filepath.Join(debianRoot, version, name)
}

// unitLog returns the file to which Debian's unit sends the server's output, or "" if the server has no unit.
func (s *server) unitLog() string {
	unit := s.host.KeptUnit(s.partition.Directory)
	if unit == "" {
		return ""
	}
	if target, err := os.Readlink(filepath.Join(confDirOf(unit), "log")); err == nil {
		return resolve(confDirOf(unit), target)
	}
	version, name := clusterOf(unit)
	return "/var/log/postgresql/postgresql-" + version + "-" + name + ".log"
}

// readUnit records the configuration of a server in the named unit. It returns nil if the name is empty.
func (s *server) readUnit(name string) *dbhost.Unit {
	if name == "" {
		return nil
	}
	dir := confDirOf(name)
	needed := []string{s.Settings["config_file"], s.Settings["hba_file"], s.Settings["ident_file"]}
	for _, path := range slices.Clone(needed) {
		// readConfig reports a file that cannot be read.
		_, _ = flattenSome(s.account, path, 0, func(target string) bool {
			if info, err := os.Stat(target); err == nil && (!info.IsDir() || !strings.HasPrefix(target, dir+"/")) {
				needed = append(needed, filepath.Clean(target))
			}
			return true
		})
	}
	return s.account.RecordUnit(name, metaUnit, []string{dir}, needed)
}

// relocateInUnit is relocate for a server whose paths stay the same.
func (s *server) relocateInUnit(ctx context.Context) {
	const listen = "listen_addresses"
	rebind := func(list string) string {
		mapped, _ := s.host.Rebind(ctx, splitList(list), s.Addresses, s.Advertised) // see checkAddresses
		if slices.Equal(mapped, splitList(list)) {
			return list
		}
		return strings.Join(mapped, ",")
	}
	edit := func(_ string, text []byte) []byte { return reassign(text, listen, rebind) }
	s.Unit, s.Files = s.Unit.Edited(edit), maps.Clone(s.Files)
	for name, text := range s.Files {
		s.Files[name] = edit(name, text)
	}
	s.Settings, s.Pending = maps.Clone(s.Settings), maps.Clone(s.Pending)
	s.Settings[listen] = rebind(s.Settings[listen])
	if running, pending := s.Pending[listen]; pending {
		s.Pending[listen] = rebind(running)
	}
	maps.DeleteFunc(s.Pending, func(name, _ string) bool {
		return slices.Contains(locationSettings, name) || slices.Contains(recoverySettings, name)
	})
	s.Advertised, s.Addresses = s.host.Advertised, s.host.Addresses(ctx)
}

// reassign passes each value that a configuration file gives a setting through change. All else stays as it is.
func reassign(text []byte, setting string, change func(string) string) (out []byte) {
	for line := range strings.Lines(string(text)) {
		if name, value := parseLine(line); name == setting && change(value) != value {
			line = setting + " = " + quote(change(value)) + line[len(assignment.FindString(line)):]
		}
		out = append(out, line...)
	}
	return out
}

// travels reports whether a move recreates a file at the same absolute path on the new host. That holds only for a
// server that keeps its systemd unit.
func (s *server) travels(path string) bool {
	return s.Unit != nil && (s.Unit.Carries(path) || strings.HasPrefix(path, s.Dir+"/"))
}

// portable returns a copy of the server whose configuration needs no file in /etc.
func (s *server) portable(ctx context.Context) *server {
	c := *s
	if c.Unit != nil {
		c.Unit = nil
		c.relocate(ctx)
	}
	return &c
}

// applyConfig writes the server's recorded configuration files, or their standby variants if standby is set.
func (s *server) applyConfig(standby bool) error {
	files := s.Files
	if standby {
		files = s.standbyConfig()
	}
	if s.Unit == nil {
		return s.writeConfig(s.partition.Directory, files)
	}
	names := map[string]string{}
	for setting, name := range mainFiles {
		names[s.Settings[setting]] = name
	}
	unit := s.Unit.Edited(func(path string, text []byte) []byte {
		if standby && names[path] != "" {
			return files[names[path]]
		}
		return text
	})
	if err := s.host.InstallConfig(s.partition.Directory, s.account, unit); err != nil {
		return err
	}
	return s.account.WriteFile(s.path(autoFile), files[autoFile])
}

// leaveUnit removes the systemd unit from the state if the topic no longer keeps a unit, so that the agent runs the
// server directly.
func (s *server) leaveUnit() {
	dir := s.partition.Directory
	if s.Unit == nil || s.host.KeptUnit(dir) != "" {
		return
	}
	if s.Unit = nil; s.atHome() && !s.running() && !s.host.ConfigInstalled(dir) {
		s.Addresses = nil // so that the recorded configuration is written to the data directory
	}
}

// startInUnit starts a stopped server in its unit. The first start of a copy installs its recorded configuration.
func (s *server) startInUnit(ctx context.Context) (err error) {
	if err := s.prepareFiles(ctx); err != nil {
		return err
	}
	configured := s.atHome() && s.host.HasConfig(s.partition.Directory, s.Settings["config_file"])
	if s.Unit != nil && (s.Phase != serving || !configured) {
		if s.Phase == serving {
			err = s.applyEdits()
		}
		if err = cmp.Or(err, s.checkNoOtherCluster()); err != nil {
			return err
		}
		if err := s.rewriteConfig(ctx); err != nil {
			return err
		}
	}
	if err := s.memory.stopped.Wait(ctx); err != nil {
		return err
	}
	if s.process, err = s.host.StartKeptUnit(ctx, Program, s.service()); err != nil {
		return err
	}
	return s.awaitSockets(ctx)
}

// checkNoOtherCluster refuses to replace the configuration of a cluster whose data is elsewhere on this host.
func (s *server) checkNoOtherCluster() error {
	for _, c := range debianClusters(debianRoot) {
		if c.unit() == s.Unit.Name && c.dataDir != s.partition.Directory && dbhost.Exists(c.dataDir) {
			return fmt.Errorf("this host's cluster %s has other data, in %s: choose another node, or give that "+
				"cluster another name with pg_renamecluster", c, c.dataDir)
		}
	}
	return nil
}

// offerUnit adds the definition of the server's unit to a spec, and returns any blockers that the unit causes.
func (s *server) offerUnit(ctx context.Context, out *spec) (blockers []string) {
	out.CompanionList = s.host.OfferCompanions(s.partition.Directory)
	if s.Unit == nil {
		return nil
	}
	out.Needs.Files = slices.DeleteFunc(out.Needs.Files, func(f dbhost.HostFile) bool { return s.Unit.Carries(f.Path) })
	out.Protection = dbhost.Protection{} // it loses none
	var err error
	out.Definition, err = s.host.OfferUnit(ctx, s.Unit)
	return dbhost.Messages(ctx, err)
}

// checkUnit returns what keeps this host from running the source's server in its unit, and notes for a dry run.
func (s *server) checkUnit(ctx context.Context, source spec) (notes []string, problems []error) {
	if s.Unit == nil {
		return nil, nil
	}
	notes, err := s.host.CheckConfig(s.account, s.Unit)
	problems = []error{s.host.CompareDefinition(ctx, s.Unit.Name, source.Definition), s.checkNoOtherCluster(), err}
	if list := s.Options["listen_addresses"]; list != "" && list != s.Settings["listen_addresses"] {
		problems = append(problems, errors.New("the server's command line names the old host's address: set "+
			"listen_addresses in "+mainFile+" instead"))
	}
	return notes, problems
}

// checkWithRecord is Check for a copy that runs in a unit. It reads the recorded configuration from a scratch
// directory, because this host's files in /etc may belong to another server.
func (s *server) checkWithRecord(ctx context.Context) error {
	if err := s.prepareFiles(ctx); err != nil {
		return err
	}
	if s.Phase == serving {
		if err := s.applyEdits(); err != nil {
			return err
		}
	}
	c, key := s.portable(ctx), s.partition.Directory+"/check"
	scratch, err := s.account.MakeRunDir(key)
	if err != nil {
		return err
	}
	defer dbhost.RemoveRunDir(scratch)
	if err := s.writeConfig(scratch, c.Files); err != nil {
		return err
	}
	args := []string{"-D", c.Dir, "-c", "data_directory=" + c.Dir}
	for setting, name := range mainFiles {
		args = append(args, "-c", setting+"="+filepath.Join(scratch, name))
	}
	return c.check(ctx, args)
}
