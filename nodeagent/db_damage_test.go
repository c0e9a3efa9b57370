package nodeagent

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/dbdamage"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// badBlocks is a disk on which reads of one file fail.
type badBlocks struct {
	path   atomic.Value
	failed atomic.Int32
}

func (b *badBlocks) fs() vfs.FS {
	return errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (op.Kind == errorfs.OpFileRead || op.Kind == errorfs.OpFileReadAt) && op.Path == b.path.Load() {
			b.failed.Add(1)
			return syscall.EIO
		}
		return nil
	}))
}

func zeroFirstBlock(path string) error {
	data := must.Get(os.ReadFile(path))
	clear(data[:min(len(data), 4096)])
	return os.WriteFile(path, data, 0o600)
}

func TestDamageToTheDatabaseIsRecognizedAtTheStart(t *testing.T) {
	var disk badBlocks
	faults := map[string]func(string) error{
		"zeros":      zeroFirstBlock,
		"unreadable": func(path string) error { disk.path.Store(path); return nil },
		"truncated":  func(path string) error { return os.Truncate(path, 5) },
		"missing":    os.Remove,
	}
	for _, pattern := range []string{"*.sst", "*.log", "MANIFEST-*"} {
		for name, damage := range faults {
			dir := t.TempDir()
			db := openDB(t, vfs.Default, dir)
			if pattern != "*.log" {
				must.OK(t, db.pebble.Flush())
			}
			closeDB(t, db)
			must.OK(t, os.Mkdir(PartitionsDir(dir), 0o700))
			files := must.Get(filepath.Glob(filepath.Join(dir, dbDir, pattern)))
			must.OK(t, damage(files[len(files)-1]))
			for range 2 {
				_, err := OpenDB(DBOptions{Dir: dir, NodeID: "n1", FS: disk.fs()})
				if !dbdamage.Is(err) || !dbdamage.Persists(err) {
					t.Fatalf("%s, %s: got %v", pattern, name, err)
				}
			}
			must.OK(t, os.Rename(filepath.Join(dir, dbDir), filepath.Join(dir, "aside")))
			closeDB(t, openDB(t, vfs.Default, dir))
		}
	}
}

func TestANewerDatabaseIsNotDamaged(t *testing.T) {
	dir := t.TempDir()
	closeDB(t, openDB(t, vfs.Default, dir))
	must.OK(t, os.WriteFile(filepath.Join(dir, dbDir, "marker.format-version.000099.999"), nil, 0o600))
	if _, err := OpenDB(DBOptions{Dir: dir, NodeID: "n1"}); err == nil || dbdamage.Is(err) {
		t.Errorf("got %v", err)
	}
}

// largeTable opens a database with a table whose middle has not been read yet.
func largeTable(t *testing.T, fs vfs.FS) (a *Agent, table string) {
	dir := t.TempDir()
	db := openDB(t, fs, dir)
	for i := range 30 {
		must.OK(t, db.Journal().Save(fmt.Sprint(i), randomText(4096)))
	}
	must.OK(t, db.pebble.Flush())
	t.Cleanup(func() { closeDB(t, db) })
	return &Agent{db: db}, must.Get(filepath.Glob(filepath.Join(dir, dbDir, "*.sst")))[0]
}

func randomText(size int) []byte {
	text := make([]byte, size)
	rand.Read(text)
	return text
}

func wantDamage(t *testing.T, a *Agent, text string) {
	t.Helper()
	if _, err := a.db.Journal().Load(""); !dbdamage.Is(err) {
		t.Fatalf("the read returned %v", err)
	}
	cause, err := a.checkDatabase()
	if cause != health.DiskError || health.RemedyOf(err).Action != health.ReplaceDatabase ||
		!strings.Contains(err.Error(), text) {
		t.Fatalf("got %s: %v", cause, err)
	}
}

func TestCorruptionIsReportedWhileTheAgentRuns(t *testing.T) {
	a, table := largeTable(t, vfs.Default)
	f := must.Get(os.OpenFile(table, os.O_WRONLY, 0))
	must.Get(f.WriteAt(make([]byte, 4096), 40960))
	must.OK(t, f.Close())
	wantDamage(t, a, table)
}

func TestABadBlockIsReadRarelyAndCanHeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk badBlocks
		a, table := largeTable(t, disk.fs())
		synctest.Wait() // for the table's statistics
		disk.path.Store(table)
		for range 60 {
			wantDamage(t, a, "input/output error")
			<-time.After(time.Second)
		}
		if n := disk.failed.Load(); n > 3 {
			t.Errorf("%d reads have failed", n)
		}
		_, err := a.db.Journal().Load("")
		disk.path.Store("")
		<-time.After(time.Minute)
		if _, reported := a.checkDatabase(); reported != nil || dbdamage.Persists(err) {
			t.Errorf("the damage persists: %v", reported)
		}
	})
}
