package redis

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/systemd"
)

// Dormant returns the servers in the packages' units that are stopped now, but start at boot.
func Dormant(ctx context.Context) (found []systemd.Dormant) {
	for _, file := range unitFiles {
		for _, unit := range systemd.Local.Enabled(strings.Replace(file, "@", "@*", 1)) {
			other, ok := readDormant(unit, packagedConfigOf(unit))
			if ok && dbhost.IsDormant(ctx, unit, other.Dir) {
				found = append(found, other)
			}
		}
	}
	return found
}

// packagedConfigOf returns the configuration file that a package's unit reads.
func packagedConfigOf(unit string) string {
	if product, instance, ok := strings.Cut(strings.TrimSuffix(unit, ".service"), "-server@"); ok {
		return filepath.Join("/etc", product, product+"-"+instance+".conf")
	}
	return defaultConfigs[unit]
}

// readDormant reads a stopped unit's data directory and ports from its configuration file. The boolean is false if the
// file is unreadable, in which case the server cannot start.
func readDormant(unit, config string) (systemd.Dormant, bool) {
	owner, err := dbhost.Owner(config)
	if err != nil {
		return systemd.Dormant{}, false
	}
	text, err := owner.ReadFile(config)
	values := settings{"port": "6379"}.with((&server{account: owner}).scanConfig(text).values)
	ports := []int{int(values.number("port")), int(values.number("tls-port"))}
	return systemd.Dormant{Unit: unit, Dir: filepath.Clean(values["dir"]), Ports: ports}, err == nil
}
