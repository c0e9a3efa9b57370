package fsm_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestOnlyDatabaseIsNoLeftover(t *testing.T) {
	for name, damage := range map[string]func(string) error{
		"ACTIVE is missing":  os.Remove,
		"ACTIVE is outdated": func(path string) error { return os.WriteFile(path, []byte("state-1\n"), 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			m, err := fsm.Open(dir, fsm.Options{})
			must.OK(t, err)
			_, err = m.Apply([]fsm.Entry{{Index: 7}})
			must.OK(t, err)
			snap, err := m.Snapshot()
			must.OK(t, err)
			var stream bytes.Buffer
			_, err = snap.WriteTo(&stream)
			must.OK(t, errors.Join(err, snap.Close(), m.Restore(&stream), m.Close()))

			active := filepath.Join(dir, "ACTIVE")
			must.OK(t, damage(active))
			if m, err = fsm.Open(dir, fsm.Options{}); err == nil {
				t.Fatalf("the state opens at index %d (close: %v)", m.AppliedIndex(), m.Close())
			}
			if !strings.Contains(err.Error(), "state-2") || !strings.Contains(err.Error(), active) {
				t.Fatalf("the error does not name the database and the file: %v", err)
			}

			must.OK(t, os.WriteFile(active, []byte("state-2\n"), 0o600))
			m, err = fsm.Open(dir, fsm.Options{})
			must.OK(t, err)
			if got := m.AppliedIndex(); got != 7 {
				t.Errorf("after the repair, the state is at index %d, want 7", got)
			}
			must.OK(t, m.Close())
		})
	}
}
