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
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// badDisk is a disk that can't write files for a while, below a page cache that takes what it is given.
type badDisk struct {
	*memdisk.FS
	away bool
	only string // of files with this suffix
}

func newBadDisk() *badDisk {
	d := &badDisk{FS: memdisk.New(vfs.NewCrashableMem())}
	d.Fail = d.fail
	return d
}

func (d *badDisk) fail(path string) error {
	if d.away && strings.HasSuffix(path, d.only) {
		return syscall.EIO
	}
	return nil
}

// restart is a new process on the same operating system, powerCut one on a new one.
func (d *badDisk) restart()  { d.FS, d.away = d.Restart(), false }
func (d *badDisk) powerCut() { d.FS, d.away = d.PowerCut(nil), false }

// TestI2AckedAfterAFailedSync: Linux says once that it could not write a page, and keeps it readable. What a restart
// reads is written again before it is shown, and before anything is acknowledged behind it.
func TestI2AckedAfterAFailedSync(t *testing.T) {
	for _, failed := range []int{1, 40, 400} { // records, of up to 500 bytes: on the same page, and over many
		t.Run(fmt.Sprint(failed), func(t *testing.T) {
			d := newBadDisk()
			l := openPart(t, openStore(t, d, 0))
			put(t, l, rec(0))
			d.away = true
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

// TestI2FailedSyncInARunningProcess: the next append does not build on what a failed sync left in memory.
func TestI2FailedSyncInARunningProcess(t *testing.T) {
	d := newBadDisk()
	l := openPart(t, openStore(t, d, 0))
	put(t, l, rec(0))
	d.away = true
	if _, err := l.Append(bg, []store.Record{rec(1)}); err == nil {
		t.Fatal("an append was acknowledged that the disk refused")
	}
	d.away = false
	put(t, l, rec(2))
	d.powerCut()
	if got := values(t, openPart(t, openStore(t, d, 0))); !slices.Equal(got, []string{"k0", "k2"}) {
		t.Fatalf("records %v; want those that were acknowledged", got)
	}
}

// TestCommittedOffsetAfterAFailedSync: a committed offset that a restart has read is acknowledged once it is durable.
func TestCommittedOffsetAfterAFailedSync(t *testing.T) {
	d := newBadDisk()
	l := openPart(t, openStore(t, d, 0))
	putEach(t, l, 0, 9)
	for _, off := range []cluster.Offset{1, 2} {
		must(t, l.Commit("g", off, nil))
	}
	d.away = true
	if err := l.Commit("g", 5, nil); err == nil {
		t.Fatal("a committed offset was acknowledged that the disk refused")
	}
	d.restart()
	l = openPart(t, openStore(t, d, 0))
	must(t, l.Commit("g", 5, nil))
	d.powerCut()
	l = openPart(t, openStore(t, d, 0))
	if off, _, _ := l.Position("g"); off != 5 {
		t.Fatalf("the group is at %d after a power cut; 5 was acknowledged", off)
	}
}

// TestI5StagedAfterAFailedSync: an attempt of a move goes on with what an earlier one has left readable, and installs
// it. All of it is there after a power cut.
func TestI5StagedAfterAFailedSync(t *testing.T) {
	src := openStore(t, vfs.NewMem(), 4<<10)
	l := openPart(t, src)
	putEach(t, l, 0, 60)
	want := values(t, l)
	m, err := src.Manifest(part, nil)
	must(t, err)
	for _, tc := range []struct {
		what    string
		restart bool
	}{{"in one process", false}, {"after a restart", true}} {
		t.Run(tc.what, func(t *testing.T) {
			d := newBadDisk()
			s := openStore(t, d, 4<<10)
			st := stageAll(t, s, src, m)
			for _, f := range m.Files[:2] {
				must(t, st.SyncAndCompare(bg, f))
			}
			d.loseWritten(t, s.stagingDir(part, 11))
			must(t, st.Close())
			if tc.restart {
				d.restart()
				s = openStore(t, d, 4<<10)
			}
			st, err := s.Stage(bg, part, 11)
			must(t, err)
			finalize(t, st, m)
			install(t, d, st)
			d.powerCut()
			s = openStore(t, d, 4<<10)
			must(t, s.ConfirmFlip(part, 11))
			must(t, s.Open(part, 2))
			if l, err = s.Log(part); err != nil {
				t.Fatal(err)
			}
			if got := values(t, l); !slices.Equal(got, want) {
				t.Fatalf("%d records after the power cut, want %d", len(got), len(want))
			}
		})
	}
}

// loseWritten is the kernel that writes back by itself, and can't.
func (d *badDisk) loseWritten(t *testing.T, dir string) {
	t.Helper()
	names, err := d.List(dir)
	must(t, err)
	for _, n := range names {
		f, err := d.OpenReadWrite(path.Join(dir, n), vfs.WriteCategoryUnspecified)
		must(t, err)
		f.(*memdisk.File).Lose()
		_ = f.Close()
	}
}

// install tries twice: the state file's sync fails the first time.
func install(t *testing.T, d *badDisk, st store.Staging) {
	t.Helper()
	d.away, d.only = true, stateName
	if err := st.Install(store.Pending{MoveID: 11, Handoff: 1}); err == nil {
		t.Fatal("a copy was installed whose state file the disk refused")
	}
	d.away, d.only = false, ""
	must(t, st.Install(store.Pending{MoveID: 11, Handoff: 1}))
}

// TestOpeningWritesWhatIsNotProven: an opening after a clean end syncs nothing, and one after a crash writes the end of
// the active segment again.
func TestOpeningWritesWhatIsNotProven(t *testing.T) {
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
		must(t, err)
		written, syncs = 0, 0
		return s, openPart(t, s)
	}
	_, l := open()
	big := []store.Record{{Value: make([]byte, cluster.MaxRecordBytes)}}
	for range 40 {
		put(t, l, big...)
	}
	// The first one is killed: it does nothing more.
	s, l := open()
	if limit := (floorStep+cluster.MaxRecordBytes)>>20 + 8; written > limit || l.LEO() != 40 {
		t.Errorf("an opening after a crash made %d writes of a megabyte or less, want at most %d; the log ends at %d",
			written, limit, l.LEO())
	}
	must(t, s.Shutdown())
	s, _ = open()
	if written+syncs > 0 {
		t.Errorf("an opening after a clean end made %d writes and %d syncs, want none", written, syncs)
	}
	must(t, s.Shutdown())
}
