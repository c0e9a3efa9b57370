package partitionlog

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/memdisk"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// badDisk simulates a page cache that accepts all writes, on a disk whose syncs fail while failing is set.
type badDisk struct {
	*memdisk.FS
	failing bool
	only    string // fail only for files with this suffix
}

func newBadDisk() *badDisk {
	d := &badDisk{FS: memdisk.New(vfs.NewCrashableMem())}
	d.Fail = d.fail
	return d
}

func (d *badDisk) fail(path string) error {
	if d.failing && strings.HasSuffix(path, d.only) {
		return syscall.EIO
	}
	return nil
}

// restart simulates a process restart, which keeps the page cache. powerCut simulates a reboot, which loses it.
func (d *badDisk) restart()  { d.FS, d.failing = d.Restart(), false }
func (d *badDisk) powerCut() { d.FS, d.failing = d.PowerCut(nil), false }

// Linux reports a failed writeback only once, and keeps the page readable. Recovery must rewrite such bytes before
// exposing them or acknowledging later records.
func TestI2AckedAfterAFailedSync(t *testing.T) {
	for _, failed := range []int{1, 40, 400} { // numbers of records, spanning from one page to many
		t.Run(fmt.Sprint(failed), func(t *testing.T) {
			d := newBadDisk()
			l := openPart(t, openStore(t, d, 0))
			put(t, l, rec(0))
			d.failing = true
			var recs []store.Record
			for k := range failed {
				recs = append(recs, rec(1+k))
			}
			if _, err := l.Append(bg, recs); err == nil {
				t.Fatal("an append was acknowledged that the disk refused")
			}
			d.restart()
			l = openPart(t, openStore(t, d, 0))
			shown := values(t, l)
			put(t, l, rec(1000))
			d.powerCut()
			got := values(t, openPart(t, openStore(t, d, 0)))
			if want := append(shown, "k1000"); !slices.Equal(got, want) {
				t.Fatalf("after the power cut there are %d records, ending in %s; %d were shown or acknowledged",
					len(got), got[len(got)-1], len(want))
			}
		})
	}
}

// The next append must not build on bytes that a failed sync left in the page cache.
func TestI2FailedSyncInARunningProcess(t *testing.T) {
	d := newBadDisk()
	l := openPart(t, openStore(t, d, 0))
	put(t, l, rec(0))
	d.failing = true
	if _, err := l.Append(bg, []store.Record{rec(1)}); err == nil {
		t.Fatal("an append was acknowledged that the disk refused")
	}
	d.failing = false
	put(t, l, rec(2))
	d.powerCut()
	if got := values(t, openPart(t, openStore(t, d, 0))); !slices.Equal(got, []string{"k0", "k2"}) {
		t.Fatalf("records %v; want those that were acknowledged", got)
	}
}

// A restart may read an offset whose sync failed. Committing it again must make it durable.
func TestCommittedOffsetAfterAFailedSync(t *testing.T) {
	d := newBadDisk()
	l := openPart(t, openStore(t, d, 0))
	putEach(t, l, 0, 9)
	for _, off := range []cluster.Offset{1, 2} {
		must.OK(t, l.Commit("g", off, nil))
	}
	d.failing = true
	if err := l.Commit("g", 5, nil); err == nil {
		t.Fatal("a committed offset was acknowledged that the disk refused")
	}
	d.restart()
	l = openPart(t, openStore(t, d, 0))
	must.OK(t, l.Commit("g", 5, nil))
	d.powerCut()
	l = openPart(t, openStore(t, d, 0))
	if off, _, _ := l.Position("g"); off != 5 {
		t.Fatalf("the group is at %d after a power cut; 5 was acknowledged", off)
	}
}

// A move's second attempt reuses staged files whose writeback failed. The installed copy must still be complete after a
// power failure.
func TestI5StagedAfterAFailedSync(t *testing.T) {
	src := openStore(t, vfs.NewMem(), 4<<10)
	l := openPart(t, src)
	putEach(t, l, 0, 60)
	want := values(t, l)
	m, err := src.Manifest(part, nil)
	must.OK(t, err)
	for _, tc := range []struct {
		what    string
		restart bool
	}{{"in one process", false}, {"after a restart", true}} {
		t.Run(tc.what, func(t *testing.T) {
			d := newBadDisk()
			s := openStore(t, d, 4<<10)
			st := stageAll(t, s, src, m)
			for _, f := range m.Files[:2] {
				must.OK(t, st.SyncAndCompare(bg, f))
			}
			d.loseWritten(t, s.stagingDir(part, 11))
			must.OK(t, st.Close())
			if tc.restart {
				d.restart()
				s = openStore(t, d, 4<<10)
			}
			st, err := s.Stage(bg, part, 11)
			must.OK(t, err)
			finalize(t, st, m)
			install(t, d, st)
			d.powerCut()
			s = openStore(t, d, 4<<10)
			must.OK(t, s.ConfirmFlip(part, 11))
			must.OK(t, s.Open(part, 2))
			if l, err = s.Log(part); err != nil {
				t.Fatal(err)
			}
			if got := values(t, l); !slices.Equal(got, want) {
				t.Fatalf("%d records after the power cut, want %d", len(got), len(want))
			}
		})
	}
}

// loseWritten simulates a failed background writeback of the files in dir.
func (d *badDisk) loseWritten(t *testing.T, dir string) {
	t.Helper()
	names, err := d.List(dir)
	must.OK(t, err)
	for _, n := range names {
		f, err := d.OpenReadWrite(path.Join(dir, n), vfs.WriteCategoryUnspecified)
		must.OK(t, err)
		f.(*memdisk.File).Lose()
		_ = f.Close()
	}
}

// install calls Install twice. The first call fails to sync the state file.
func install(t *testing.T, d *badDisk, st store.Staging) {
	t.Helper()
	d.failing, d.only = true, stateName
	if err := st.Install(store.Pending{MoveID: 11, Handoff: 1}); err == nil {
		t.Fatal("a copy was installed whose state file the disk refused")
	}
	d.failing, d.only = false, ""
	must.OK(t, st.Install(store.Pending{MoveID: 11, Handoff: 1}))
}

// Opening after a clean shutdown syncs nothing. Opening after a crash rewrites only the end of the active segment.
func TestOpenRewritesOnlyTheUnsyncedTail(t *testing.T) {
	written, syncs := 0, 0
	fs := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		switch op.Kind {
		case errorfs.OpFileWriteAt:
			written++
		case errorfs.OpFileSync, errorfs.OpFileSyncData:
			syncs++
		}
		return nil
	}))
	dir := t.TempDir()
	open := func() (*Store, *Log) {
		t.Helper()
		s, err := Open(Options{Dir: dir, FS: fs, SegmentBytes: 256 << 20, RetentionInterval: -1})
		must.OK(t, err)
		written, syncs = 0, 0
		return s, openPart(t, s)
	}
	_, l := open()
	big := []store.Record{{Value: make([]byte, cluster.MaxRecordBytes)}}
	for range 40 {
		put(t, l, big...)
	}
	// Abandon the first store without a shutdown, as if it were killed.
	s, l := open()
	if limit := (floorStep+cluster.MaxRecordBytes)>>20 + 8; written > limit || l.LEO() != 40 {
		t.Errorf("an opening after a crash made %d writes of a megabyte or less, want at most %d; the log ends at %d",
			written, limit, l.LEO())
	}
	must.OK(t, s.Shutdown())
	s, _ = open()
	if written+syncs > 0 {
		t.Errorf("an opening after a clean end made %d writes and %d syncs, want none", written, syncs)
	}
	must.OK(t, s.Shutdown())
}
