package partitionlog

import (
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestRetentionPreviewMatchesEnforcement(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		const records = 20
		s := openWith(t, Options{
			FS: vfs.NewMem(), SegmentBytes: 1000, Clock: func() time.Time { return time.UnixMilli(records + 5) },
			Follows: func(_, _ cluster.TopicID) bool { return true },
		})
		l := openPart(t, s)
		for i := range int64(records) {
			put(t, l, store.Record{Time: i + 1, Value: make([]byte, 400)})
		}
		offset := func(label string) cluster.Offset { return cluster.Offset(rapid.IntRange(1, records).Draw(r, label)) }
		committed := offset("committed")
		must.OK(t, l.Commit("billing", committed, nil))
		if rapid.Bool().Draw(r, "followed") {
			must.OK(t, l.Hold(9, offset("follower")))
		}
		keep, size := time.Duration(rapid.IntRange(0, 30).Draw(r, "retention"))*time.Millisecond, l.Size()
		p := l.PreviewRetention(keep)
		if l.Size() != size {
			r.Fatal("the preview deleted records")
		}
		l.SetRetention(keep)
		must.OK(t, s.EnforceRetention())
		must.OK(t, l.Hold(9, records)) // the follower catches up
		must.OK(t, s.EnforceRetention())
		start, freed := l.LogStart(), size-l.Size()
		if p.Records != uint64(start) || p.Bytes != freed || (len(p.LaggingGroups) == 1) != (committed < start) {
			r.Fatalf("previewed %+v, but %d records and %d bytes were deleted", p, start, freed)
		}
	})
}

// noCreateFS fails to create files while err is set. Existing files can still be overwritten.
type noCreateFS struct {
	vfs.FS
	err error
}

func (f *noCreateFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f.err != nil {
		return nil, f.err
	}
	return f.FS.Create(name, c)
}

func TestRetentionFreesSpaceAfterAnErrorAndOnAFullDisk(t *testing.T) {
	mem := vfs.NewCrashableMem()
	fs := &noCreateFS{FS: mem}
	s := openWith(t, Options{FS: fs, SegmentBytes: 2000})
	l := openPart(t, s)
	putEach(t, l, 0, 30)
	l.SetRetention(time.Second)
	for _, fs.err = range []error{syscall.EIO, syscall.ENOSPC} {
		_ = s.EnforceRetention() // the active segment cannot be sealed in either case
		if _, err := fs.Stat(l.path(segmentName(0))); notExist(err) != (fs.err == syscall.ENOSPC) {
			t.Fatalf("with %v, stat of the oldest segment returns %v", fs.err, err)
		}
	}
	fs.err = nil
	recovered := serve(t, openWith(t, Options{FS: mem.CrashClone(vfs.CrashCloneCfg{})}), 1)
	if recovered.LogStart() != l.LogStart() || recovered.HWM() != l.HWM() {
		t.Errorf("after a power cut: offsets %d to %d, want %d to %d",
			recovered.LogStart(), recovered.HWM(), l.LogStart(), l.HWM())
	}
}
