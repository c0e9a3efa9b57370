package postgresql

import (
	"bytes"
	"io/fs"
	"os"
	"slices"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// backupLabel tells the base backup of a move from an operator's.
const backupLabel = "standby of a naradctl-plane move"

// Arriving tells the driver that a move is about to put a copy at dir. The unit of a server that once ran there would
// start that copy with the old configuration.
func (d *Driver) Arriving(dir string) error { return d.host.ForgetUnit(dir) }

// RecognizeStandby reports whether a directory holds a move's standby or its base backup. known is always true, because
// the files decide: a restore brings another label or removes the driver's state, and a promotion removes
// standby.signal.
func (d *Driver) RecognizeStandby(p driver.Partition) (ours, known bool) {
	m := d.lock(p)
	defer m.mu.Unlock()
	if m.backup.running() {
		return true, true
	}
	s, err := d.load(p)
	if err != nil {
		return false, true
	}
	// The label is the first file of a base backup, and stays until the server starts.
	if label, _ := s.account.ReadFile(s.path("backup_label")); len(label) > 0 {
		return bytes.Contains(label, []byte("\nLABEL: "+backupLabel+"\n")), true
	}
	if s.Phase == syncing || s.Phase == proven {
		return dbhost.Exists(s.path(standbySignal)), true
	}
	entries, err := os.ReadDir(p.Directory)
	return err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return !slices.Contains([]string{"backup_label", "pg_wal", "lost+found"}, e.Name())
	}), true
}
