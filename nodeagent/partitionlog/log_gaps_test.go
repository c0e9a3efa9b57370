package partitionlog

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Whichever segment is lost, its gap stays as long as its records would have, and groups behind it are told later.
func TestGapsOutliveRetention(t *testing.T) {
	const start, keep = int64(1_000_000), time.Hour
	for victim := range 3 {
		fs, now := vfs.NewCrashableMem(), time.UnixMilli(start)
		var s *Store
		var l *Log
		open := func() {
			fs = fs.CrashClone(vfs.CrashCloneCfg{})
			s = openWith(t, Options{FS: fs, SegmentBytes: 2000, Clock: func() time.Time { return now }})
			l = openPart(t, s)
		}
		enforce := func() {
			l.SetRetention(keep)
			must.OK(t, s.EnforceRetention())
		}
		open()
		for len(l.segments()) < 3 || l.segments()[2].size == 0 {
			now = now.Add(time.Second)
			_, err := l.Append(bg, []store.Record{{Time: now.UnixMilli(), Value: make([]byte, 300)}})
			must.OK(t, err)
		}
		g := l.segments()[victim]
		base, newest := g.base, g.last
		must.OK(t, l.Commit("behind", 0, nil))
		must.OK(t, l.Commit("ahead", l.HWM(), nil))
		must.OK(t, fs.Remove(l.path(g.name)))
		_, err := s.Verify(bg, part, 0)
		must.OK(t, err)
		repaired, err := s.Repair(bg, part, RepairOptions{AcceptLoss: cluster.OffsetRanges{{To: math.MaxUint64}}})
		must.OK(t, err)

		open()
		now = time.UnixMilli(newest).Add(keep)
		preview := l.PreviewRetention(keep)
		if enforce(); l.LogStart() != base || preview.Records != uint64(base) {
			t.Fatalf("segment %d: the log starts at %d, predicted %d, want %d",
				victim, l.LogStart(), preview.Records, base)
		}
		now = now.Add(time.Minute)
		if enforce(); l.LogStart() != l.HWM() {
			t.Fatalf("segment %d: the gap keeps the log from expiring, at %d", victim, l.LogStart())
		}

		open()
		if got := l.TakeExpiredGaps("behind"); len(got) == 0 || !slices.Equal(got, repaired.Lost) {
			t.Errorf("segment %d: told of %v, want %v", victim, got, repaired.Lost)
		}
		open()
		if got := slices.Concat(l.TakeExpiredGaps("behind"), l.TakeExpiredGaps("ahead")); len(got) > 0 {
			t.Errorf("segment %d: told needlessly of %v", victim, got)
		}
		if notes := l.Lineage(); len(notes) > 0 {
			t.Errorf("segment %d: notes are left: %v", victim, notes)
		}
	}
}
