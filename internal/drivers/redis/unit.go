package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// A server that keeps its package's unit reads the operator's own configuration file on every host. The driver adds
// only a block at its end (see unit_config.go). The unit's sandbox hides the driver's private socket, so a standby
// listens on the operator's Unix socket, or else on a random loopback port.

// unitFiles are those of the packages of Debian, Ubuntu and Fedora.
var unitFiles = []string{"redis-server.service", "redis-server@.service", "redis.service",
	"valkey-server.service", "valkey-server@.service", "valkey.service"}

// defaultConfigs are the files that the packages' main units read.
var defaultConfigs = map[string]string{
	packagedUnit: packagedConfig, "redis.service": packagedConfig,
	"valkey-server.service": "/etc/valkey/valkey.conf", "valkey.service": "/etc/valkey/valkey.conf",
}

var errReplayHazard = errors.New("a start by systemd would replay the append-only file of a move as the default " +
	"user, and lose the transactions and scripts that this user may not run: give the default user all permissions " +
	"and no login, " +
	`as in "user default off ~* &* +@all"`)

// units implements contract.Units.
type units struct {
	dbhost.Host
	driver *Driver
}

var _ contract.Units = units{}

func (u units) InstalledUnits() []string { return u.PackagedUnits(unitFiles...) }

func (u units) FindUnit(ctx context.Context, p driver.Partition) (string, error) {
	s, err := u.driver.load(p)
	if err = cmp.Or(err, u.CheckGateInstallable()); err != nil {
		return "", err
	}
	if !s.running() {
		return s.findIdleUnit(u.InstalledUnits())
	}
	name := dbhost.OwnUnit(ctx, s.process)
	if !slices.Contains(u.InstalledUnits(), cluster.UnitFile(name)) {
		return "", fmt.Errorf("the server does not run in its package's unit, such as %s", packagedUnit)
	}
	if err := s.connect(ctx); err != nil {
		return "", err
	}
	defer s.disconnect()
	if _, err := s.discover(ctx); err != nil {
		return "", err
	}
	if s.replayLosesWrites() {
		return "", errReplayHazard
	}
	_, err = u.CheckConfig(s.account, s.readUnit(name))
	return name, err
}

// findIdleUnit returns the unit of a stopped server: the recorded one, or one whose configuration names its directory.
func (s *server) findIdleUnit(installed []string) (string, error) {
	if s.Unit != nil && s.Dir == s.partition.Directory {
		return s.Unit.Name, s.checkNoOtherData()
	}
	for _, name := range installed {
		if path := defaultConfigs[name]; path != "" && s.configuredDir(path) == s.partition.Directory {
			return name, nil
		}
	}
	return "", fmt.Errorf("no package's unit is configured for %s", s.partition.Directory)
}

// configuredDir returns the data directory that a configuration file on this host names, or "".
func (s *server) configuredDir(path string) string {
	text, _ := s.account.ReadFile(path) // a missing file names none
	if dir := s.scanConfig(text).values["dir"]; filepath.IsAbs(dir) {
		return filepath.Clean(dir)
	}
	return ""
}

// checkNoOtherData refuses to replace the configuration of a server whose data is elsewhere on this host.
func (s *server) checkNoOtherData() error {
	dir := s.configuredDir(s.unitConfig())
	if empty, err := dbhost.Empty(dir); dir == "" || dir == s.partition.Directory || empty || dbhost.Absent(err) {
		return nil
	}
	return fmt.Errorf("%s on this host is configured for other data, in %s: choose another node, or rename that "+
		"directory if it is not needed", s.Unit.Name, dir)
}

// unitConfig returns the path of the file that the unit passes to the server.
func (s *state) unitConfig() string {
	if len(s.Unit.Patterns) == 0 {
		return ""
	}
	return s.Unit.Patterns[0]
}

// readUnit records the configuration of a running server in the named unit. It returns nil if the name is empty.
func (s *server) readUnit(name string) *dbhost.Unit {
	if name == "" {
		return nil
	}
	if s.configPath == "" && s.Unit != nil && s.Unit.Name == name {
		return s.Unit // the server was started by hand, and the unit could not start from an empty record
	}
	text, _ := s.account.ReadFile(s.configPath) // RecordUnit reports a missing file
	own, _ := splitBlock(text)
	found := s.scanConfig(own)
	s.noteAgreement(found.values)
	patterns := slices.DeleteFunc(slices.Concat([]string{s.configPath}, found.patterns, []string{s.path("aclfile")}),
		func(path string) bool { return dbhost.ConfigRoot(path) == "" })
	unit := s.account.RecordUnit(name, "", patterns, append([]string{s.configPath}, found.files...))
	return unit.Edited(func(path string, text []byte) []byte {
		if path == s.configPath {
			text, _ = splitBlock(text)
		}
		return text
	})
}

// relocateInUnit is relocate for a server whose paths stay the same.
func (s *server) relocateInUnit(ctx context.Context) {
	rebind := func(list []string) []string {
		mapped, _ := s.host.Rebind(ctx, list, s.Addresses, s.Advertised) // see checkAddresses
		return mapped
	}
	s.Unit = s.Unit.Edited(func(_ string, text []byte) []byte { return rebindConfig(text, rebind) })
	s.Settings = s.Settings.with(settings{"bind": strings.Join(rebind(strings.Fields(s.Settings["bind"])), " ")})
	s.ReplicaOf, s.Advertised, s.Addresses = "", s.host.Advertised, s.host.Addresses(ctx)
}

// installConfig gives this host the recorded configuration, with block, the driver's overriding directives, at the end
// of the main file.
func (s *server) installConfig(block []byte) error {
	return s.host.InstallConfig(s.partition.Directory, s.account, s.Unit.Edited(func(path string, text []byte) []byte {
		if path == s.unitConfig() {
			return withBlock(text, block)
		}
		return text
	}))
}

// updateConfig installs the configuration that a standby has just inherited, if it has a unit.
func (s *server) updateConfig() error {
	if s.Unit == nil {
		return nil
	}
	text, _ := s.account.ReadFile(s.unitConfig()) // a missing file has no block to keep
	_, block := splitBlock(text)
	if err := s.installConfig(block); err != nil {
		return err
	}
	return s.refreshConfig()
}

// guardConfig edits the unit's configuration file to select the snapshot and append-only files that the running server
// writes. Otherwise a restart would load outdated data.
func (s *server) guardConfig() error {
	text, err := s.account.ReadFile(s.unitConfig())
	if err != nil {
		return nil // the unit would not start either, and a move reports that
	}
	own, _ := splitBlock(text)
	// This also moves the block behind any lines that were appended, which would override it.
	guarded := withBlock(own, s.guard(s.scanConfig(own).values))
	if slices.Equal(guarded, text) {
		return nil
	}
	return s.account.RewriteConfig(s.unitConfig(), guarded)
}

// startBlock returns the directives for the first start of a copy on the new host. The directives carry the source's
// running values, which the configuration file may lack. A standby must never be a primary, and so starts as a replica
// of port 0, where nothing can listen.
func (s *server) startBlock() ([]byte, error) {
	values, process := s.effective(), state{Dir: s.Dir}
	if s.isStandby() {
		process.ReplicaOf = "127.0.0.1 0"
	}
	if s.isStandby() && values["unixsocket"] == "" {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer listener.Close()
		values["port"] = strconv.Itoa(listener.Addr().(*net.TCPAddr).Port)
	}
	_, directives, _ := strings.Cut(string(process.render(values)), "\n")
	return []byte("save \"\"\n" + directives), nil // save points would otherwise add up
}

// startInUnit starts a stopped server in its unit, and connects to it. The first start of a copy installs its recorded
// configuration.
func (s *server) startInUnit(ctx context.Context) (err error) {
	s.arrived = s.Unit != nil && (s.isStandby() || !s.atHome() || !s.host.HasConfig(s.Dir, s.unitConfig()))
	switch {
	case s.arrived:
		err = s.prepareFirstStart(ctx)
	case s.Unit != nil && (s.Phase != serving || s.Undo["appendonly"] != ""):
		err = cmp.Or(s.configure(ctx, false), s.preferSnapshot(), s.save(), s.guardConfig())
	}
	if err != nil {
		return err
	}
	if s.process, err = s.host.StartKeptUnit(ctx, s.program(sameData), s.service()); err != nil {
		return err
	}
	if err := s.awaitConnection(ctx); err != nil || !s.arrived {
		return err
	}
	return errors.Join(s.guardConfig(), s.save())
}

// prepareFirstStart writes the configuration for the first start of a copy. The state is saved only after a successful
// start, so a retry repeats the same preparation.
func (s *server) prepareFirstStart(ctx context.Context) error {
	if err := s.configure(ctx, s.Phase == syncing); err != nil {
		return err
	}
	if err := s.preferSnapshot(); err != nil {
		return err
	}
	block, err := s.startBlock()
	if err = cmp.Or(err, s.checkNoOtherData(), s.checkPorts()); err != nil {
		return err
	}
	return s.installConfig(block)
}

// offerUnit reads the definition of the server's kept systemd unit, and returns the blockers of a move in that unit.
func (s *server) offerUnit(ctx context.Context) (blockers []string) {
	if s.Unit == nil {
		return nil
	}
	s.protection = dbhost.Protection{} // it loses none
	var err error
	if s.definition, err = s.host.OfferUnit(ctx, s.Unit); s.replayLosesWrites() {
		return dbhost.Messages(ctx, err, errReplayHazard)
	}
	return dbhost.Messages(ctx, err)
}

// checkUnit returns what keeps this host from running the source's server in its unit, and notes for a dry run.
func (s *server) checkUnit(ctx context.Context, from spec) (notes []string, problems []error) {
	if s.Unit == nil {
		return nil, nil
	}
	notes, err := s.host.CheckConfig(s.account, s.Unit)
	problems = []error{s.host.CompareDefinition(ctx, s.Unit.Name, from.Definition), s.checkNoOtherData(), err}
	if s.Dir == "/var/lib/redis" && strings.HasPrefix(s.Unit.Name, "redis-server") {
		notes = append(notes, "on the old host, the fence at "+s.Dir+" will make upgrades of the package redis-tools "+
			"fail: see docs/redis.md#upgrade-redis")
	}
	if log := s.Settings["logfile"]; filepath.IsAbs(log) && !strings.HasPrefix(log, s.Dir+"/") &&
		!s.account.CanWrite(filepath.Dir(log)) {
		problems = append(problems, fmt.Errorf("user %s cannot write the logfile %s: create its directory on this host",
			s.account.Name, log))
	}
	return notes, problems
}
