package postgresql

import (
	"cmp"
	"context"
	"path/filepath"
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
	if s.running() {
		return contract.Relocation{Kind: contract.InPlace}, nil
	}
	missing := dbhost.MissingServer{
		Dir: p.Directory, Hosts: splitList(s.Settings["listen_addresses"]), Ports: []int{s.number("port")},
		UnitDir: unitDataDir,
	}
	if config := s.Settings["config_file"]; config != "" {
		missing.ConfiguredDir = configuredDataDir(s.account, config)
	}
	// Servers with the same port on different addresses compete for one socket, which then identifies neither.
	if len(missing.Hosts) == 0 {
		for _, dir := range splitList(s.Settings["unix_socket_directories"]) {
			missing.Sockets = append(missing.Sockets, socketPath(dir, s.number("port")))
		}
	}
	found, err := d.host.FindRelocation(ctx, Program, missing, managed)
	return found, cmp.Or(err, loadErr)
}

// unitDataDir implements dbhost.MissingServer.UnitDir for Debian's units.
func unitDataDir(unit, _ string) string {
	owner, err := dbhost.Owner(confDirOf(unit))
	if err != nil || !strings.HasPrefix(unit, "postgresql@") {
		return ""
	}
	return configuredDataDir(owner, filepath.Join(confDirOf(unit), mainFile))
}

// configuredDataDir returns the absolute data_directory of a configuration file, or "".
func configuredDataDir(reader dbhost.Account, config string) string {
	text, err := flatten(reader, config, 0)
	if err != nil {
		text, _ = reader.ReadFile(config) // a broken include must not hide the main file's setting
	}
	if dir := effective(text)["data_directory"]; filepath.IsAbs(dir) {
		return filepath.Clean(dir)
	}
	return ""
}
