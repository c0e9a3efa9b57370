package redis

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Arriving tells the driver that a move is about to put a copy at dir. The unit of a server that once ran there would
// start that copy with the old configuration.
func (d *Driver) Arriving(dir string) error {
	return errors.Join(d.host.ForgetUnit(dir), restorePackagedDir(dir))
}

// restorePackagedDir creates a package's data directory as the package does, if it is missing and dir is below it.
func restorePackagedDir(dir string) error {
	for _, user := range []string{"redis", "valkey"} {
		if home := filepath.Join("/var/lib", user); strings.HasPrefix(dir, home+"/") && !dbhost.Exists(home) {
			if account, err := dbhost.Lookup(user); err == nil { // otherwise the package is not installed
				return account.CreateDir(home, 0o750)
			}
		}
	}
	return nil
}

// RecognizeStandby reports whether a directory holds a move's standby. known is false once the standby has exited,
// because a snapshot may have been copied over its files.
func (d *Driver) RecognizeStandby(p driver.Partition) (ours, known bool) {
	defer d.lock(p).mu.Unlock()
	s, err := d.load(p)
	if err != nil || !s.isStandby() {
		return false, true
	}
	if !s.running() {
		return false, false
	}
	if s.Unit != nil {
		return s.process.InUnit(s.Unit.Name), true // the gate is closed, so only the driver starts the unit
	}
	// Only the driver starts a server with this socket.
	listeners, err := s.process.Listeners()
	private := func(e dbhost.Endpoint) bool { return e.Address == s.privateSocket() }
	return slices.ContainsFunc(listeners, private), err == nil
}
