package partitionlog

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// filled returns a log with n records in several segments. Unless it is empty, a group has committed the first ten.
func filled(t *testing.T, fs vfs.FS, n int) (*Store, *Log) {
	t.Helper()
	s := openStore(t, fs, 2000)
	l := openPart(t, s)
	putEach(t, l, 0, n)
	if n > 0 {
		must.OK(t, l.Commit("g", 10, cluster.OffsetRanges{{From: 12, To: 15}}))
	}
	return s, l
}

// A rolled-back log is renumbered, whether it is open or closed. It keeps its records and group positions, and reuses
// no offset.
func TestRolledBackLogIsRenumbered(t *testing.T) {
	for _, n := range []int{0, 50} {
		for _, open := range []bool{true, false} {
			s, l := filled(t, vfs.NewMem(), n)
			var missing []uint64
			s.opts.Renumbered = func(_ cluster.PartitionID, n uint64) { missing = append(missing, n) }
			before := values(t, l)
			if !open {
				must.OK(t, s.Close(part))
			}
			known := cluster.Offset(n + 500)
			// the second call finds the log above hwm, and does nothing
			for _, hwm := range []cluster.Offset{known, known} {
				must.OK(t, s.Reached(part, hwm, false))
				must.OK(t, s.Open(part, 2))
			}
			l, err := s.Log(part)
			must.OK(t, err)
			if got := values(t, l); !slices.Equal(got, before) {
				t.Fatalf("%d records after it, %d before", len(got), len(before))
			}
			if !slices.Equal(missing, []uint64{500}) {
				t.Errorf("missing: %v, want 500 once", missing)
			}
			first, err := l.Append(bg, []store.Record{rec(n)})
			if err != nil || first <= known || l.LogStart() <= known {
				t.Errorf("the log begins at %d, the next record has offset %d, %v; %d was given out",
					l.LogStart(), first, err, known)
			}
			start := l.LogStart()
			if off, acked, ok := l.Position("g"); n > 0 && (!ok || off != start+10 ||
				!slices.Equal(acked, cluster.OffsetRanges{{From: start + 12, To: start + 15}})) {
				t.Errorf("the group is at %d with %v, %v; want 10, and 12 to 15, behind %d", off, acked, ok, start)
			}
		}
	}
}

func TestIntactLogKeepsItsOffsets(t *testing.T) {
	s, l := filled(t, vfs.NewMem(), 50)
	must.OK(t, s.Reached(part, 50, false))
	if now, err := s.Log(part); err != nil || now != l {
		t.Fatalf("the log was reopened: %v", err)
	}
	must.OK(t, s.Reached(part, 0, true))
	if now, err := s.Log(part); err != nil || now.LogStart() < renumberStride {
		t.Fatalf("a log of a rolled-back disk begins at %d, %v", now.LogStart(), err)
	}
}

// After a power failure at any point of a renumbering, the log has all its records, with either the old or the new
// offsets.
func TestPowerCutDuringRenumbering(t *testing.T) {
	for cut := int64(0); ; cut++ {
		fs := vfs.NewCrashableMem()
		var left atomic.Int64
		left.Store(1 << 60)
		gone := errors.New("the power is gone")
		s, l := filled(t, errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && left.Add(-1) < 0 {
				return gone
			}
			return nil
		})), 50)
		before := values(t, l)
		left.Store(cut)
		err := s.Reached(part, 60, false)
		after := openStore(t,
			fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(cut), 1))}), 2000)
		if err := after.Open(part, 2); err != nil {
			t.Fatalf("cut at write %d: %v", cut, err)
		}
		l, lerr := after.Log(part)
		if lerr != nil {
			t.Fatal(lerr)
		}
		if got := values(t, l); !slices.Equal(got, before) {
			t.Fatalf("cut at write %d: %d records of %d", cut, len(got), len(before))
		}
		if err == nil && left.Load() >= 0 {
			if l.LogStart() < renumberStride {
				t.Fatal("it has its old offsets after all was written")
			}
			return
		}
	}
}
