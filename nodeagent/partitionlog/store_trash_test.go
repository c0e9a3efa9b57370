package partitionlog

import (
	"errors"
	iofs "io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// awaitEmpty waits until dir has no entries.
func awaitEmpty(t *testing.T, dir string) {
	t.Helper()
	eventually.Holds(t, "nothing in "+dir, func() bool {
		names, err := os.ReadDir(dir)
		must.OK(t, err)
		return len(names) == 0
	})
}

// sweepStep is the size above which a file is freed gradually.
const sweepStep = 4 << 20

// openDisk opens a store on the real disk.
func openDisk(t *testing.T, dir string, failed func(error)) *Store {
	t.Helper()
	s, err := Open(Options{Dir: dir, RetentionInterval: -1, SegmentBytes: 4 << 10, SweepFailed: failed})
	must.OK(t, err)
	t.Cleanup(func() {
		if err := s.Shutdown(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// Deleting a copy frees its path immediately, and its space in the background.
func TestRemovedCopyIsSwept(t *testing.T) {
	dir := t.TempDir()
	s := openDisk(t, dir, func(err error) { t.Error(err) })
	l := openPart(t, s)
	putEach(t, l, 0, 50)
	if err := os.Truncate(l.path(segmentName(0)), 3*sweepStep); err != nil { // extend it with a hole
		t.Fatal(err)
	}
	must.OK(t, s.Delete(part, store.Active, l.copyID))
	if _, err := os.Stat(s.activeDir(part)); !errors.Is(err, iofs.ErrNotExist) {
		t.Fatalf("the copy is in its place after it was removed: %v", err)
	}
	awaitEmpty(t, filepath.Join(dir, trashName))
}

// After a restart, leftover trash is swept, and new trash gets unused names.
func TestSweepResumesAfterARestart(t *testing.T) {
	dir := t.TempDir()
	left := filepath.Join(dir, trashName, "7", "00000000000000000000.log")
	must.OK(t, os.MkdirAll(filepath.Dir(left), 0o755))
	must.OK(t, os.WriteFile(left, make([]byte, 2*sweepStep), 0o600))
	s := openDisk(t, dir, func(err error) { t.Error(err) })
	if got := filepath.Base(s.newTrash()); got != "8" {
		t.Errorf("the next name in the trash is %s, 7 was there", got)
	}
	awaitEmpty(t, filepath.Join(dir, trashName))
}

// Shutdown interrupts a sweep, and leaves the rest to the next Open.
func TestSweepEndsWithTheStore(t *testing.T) {
	dir := t.TempDir()
	large := filepath.Join(dir, trashName, "1")
	must.OK(t, os.MkdirAll(filepath.Dir(large), 0o755))
	must.OK(t, os.WriteFile(large, nil, 0o600))
	if err := os.Truncate(large, 1<<40); err != nil { // sweeping this would take minutes
		t.Fatal(err)
	}
	s, err := Open(Options{Dir: dir})
	must.OK(t, err)
	must.OK(t, s.Shutdown())
	if fi, err := os.Stat(large); err != nil || fi.Size() == 0 {
		t.Fatalf("after the shutdown: %v, %v", fi, err)
	}
}

// A failed sweep is reported, and a later one succeeds.
func TestFailedSweepIsReported(t *testing.T) {
	dir := t.TempDir()
	errs := make(chan error, 10)
	s := openDisk(t, dir, func(err error) { errs <- err })
	trash := filepath.Join(dir, trashName)
	must.OK(t, os.Rename(trash, trash+"-away"))
	must.OK(t, s.sweepSoon(trash))
	if err := <-errs; !errors.Is(err, iofs.ErrNotExist) || !strings.Contains(err.Error(), trash) {
		t.Fatalf("told %v, want what does not exist", err)
	}
	must.OK(t, os.WriteFile(filepath.Join(trash+"-away", "6"), []byte("x"), 0o600))
	must.OK(t, os.Rename(trash+"-away", trash))
	must.OK(t, s.sweepSoon(trash))
	awaitEmpty(t, trash)
}

// Retention removes a segment during a read, and the sweeper truncates its file. That must not count as damage.
func TestExpiredSegmentIsNoDamage(t *testing.T) {
	now := time.UnixMilli(1)
	s := openWith(t, Options{FS: vfs.NewMem(), SegmentBytes: 4 << 10, Clock: func() time.Time { return now }})
	l := openPart(t, s)
	putEach(t, l, 0, 50)
	l.view.RLock()
	g, size, end := l.view.segs[0], l.view.segs[0].size, l.view.segs[1].base
	l.view.RUnlock()
	l.SetRetention(time.Hour)
	now = now.Add(2 * time.Hour)
	must.OK(t, s.EnforceRetention())
	if l.LogStart() == 0 {
		t.Fatal("nothing has expired")
	}
	if err := writeFile(s.fs, l.path(g.name), nil, false); err != nil { // simulate a partly swept file
		t.Fatal(err)
	}
	var bytes cluster.Bytes
	if _, _, err := l.readSegment(g, 0, end, end, size, 10, 1<<20, &bytes, true); !notExist(err) {
		t.Fatalf("read of a segment that has expired: %v, want that it does not exist", err)
	}
	g.known = false
	if err := l.ensureKnown(g, end); !notExist(err) {
		t.Fatalf("scan of a segment that has expired: %v, want that it does not exist", err)
	}
	if err := l.usable(); err != nil {
		t.Fatalf("the log is of no use any more: %v", err)
	}
}
