package redis

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// findRelocation implements contract.Extras.FindRelocation.
func (d *Driver) findRelocation(
	ctx context.Context, p driver.Partition, managed func(string) bool,
) (contract.Relocation, error) {
	s, loadErr := d.load(p)
	if loadErr != nil {
		s = d.newServer(p) // the unit is known even if the directory is gone
	}
	if dir := s.process.WorkDirOtherThan(p.Directory); dir != "" {
		evidence := savesElsewhere(dir, p.Directory).Error()
		return contract.Relocation{Dir: dir, Evidence: evidence, Kind: contract.SavesElsewhere}, nil
	}
	if dbhost.SameFile(workDir(s.process), p.Directory) {
		return contract.Relocation{Kind: contract.InPlace}, nil
	}
	missing := dbhost.MissingServer{
		Dir: p.Directory, Ports: []int{int(s.Settings.number("port")), int(s.Settings.number("tls-port"))},
		Sockets: []string{s.privateSocket()},
		UnitDir: func(_, command string) string { return commandDataDir(command, p.Directory) },
	}
	for host := range strings.FieldsSeq(s.Settings["bind"]) {
		missing.Hosts = append(missing.Hosts, strings.TrimPrefix(host, "-"))
	}
	if socket := s.path("unixsocket"); socket != "" {
		missing.Sockets = append(missing.Sockets, socket)
	}
	if s.Config != "" {
		missing.ConfiguredDir = s.configuredDir(s.Config)
	}
	found, err := d.host.FindRelocation(ctx, Program, missing, managed)
	return found, cmp.Or(err, loadErr)
}

// commandDataDir returns the data directory that a unit's command line selects, or "" if that is uncertain. systemd
// shows the command without quotes and with unexpanded variables.
func commandDataDir(command, own string) string {
	config, directives, ok := parseUnit("ExecStart=" + command)
	if !ok || strings.Contains(command, "$") || strings.Contains(own, " ") && strings.Contains(command, own) {
		return ""
	}
	return readInstallation(config, directives).Dir
}

func savesElsewhere(dir, own string) error {
	return fmt.Errorf("the server now saves its data in %s instead of %s: restore the directory with CONFIG SET dir, "+
		"and then run BGSAVE, or BGREWRITEAOF if it has an append-only file", dir, own)
}
