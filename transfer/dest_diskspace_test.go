package transfer_test

import (
	"path"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
)

// opened starts the nodes and returns n open partitions of a with their values. The first has 100 records of 1000
// bytes, and the others have 10.
func opened(t *testing.T, a, b *node, n int) (ids []cluster.PartitionID, want [][]string) {
	t.Helper()
	ids, count := partitions(a, b, n), 100
	for _, id := range ids {
		want = append(want, fill(t, a, id, "r", count, 1000))
		count = 10
	}
	return ids, want
}

// The destination's disk fills up during a copy. The move is blocked and reports the required and available space, also
// on later attempts. Other moves continue, and it completes automatically once there is free space.
func TestDiskFullInTheMiddle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		a.segment = 8 << 10
		var full, begun atomic.Bool
		var free, writes atomic.Int64
		free.Store(1 << 30)
		b.freeDisk = func() (cluster.Bytes, error) { return cluster.Bytes(free.Load()), nil }
		b.onDisk(func(op errorfs.Op) error {
			first := strings.Contains(op.Path, "/0/") && strings.Contains(op.Path, "staging")
			if full.Load() && first && op.Kind == errorfs.OpFileWriteAt && writes.Add(1) > 3 {
				free.Store(3 << 10)
				begun.Store(true)
				return syscall.ENOSPC
			}
			return nil
		})
		ids, want := opened(t, a, b, 4)
		full.Store(true)
		p.setTarget(ids[0], "b")
		eventually.Holds(t, "the move is blocked and says what it needs", func() bool {
			m := progressOf(b, ids[0])
			return begun.Load() && m.Phase == cluster.PhaseBlocked &&
				strings.Contains(m.LastError, "not enough free space: needs ") &&
				strings.Contains(m.LastError, "has 3.0 KiB")
		})
		// Free enough space for the small partitions, but not for the first.
		free.Store(50 << 10)
		for _, id := range ids[1:] {
			p.setTarget(id, "b")
		}
		for i, id := range ids[1:] {
			moved(t, p, id, "b")
			exactly(t, b, id, want[i+1])
		}
		m := progressOf(b, ids[0])
		if m.Phase != cluster.PhaseBlocked || m.Done >= m.Total {
			t.Errorf("the blocked move: %+v", m)
		}
		if got := p.assignment(ids[0]); got.Owner != "a" || got.Granted {
			t.Errorf("nothing was frozen, and the assignment is %+v", got)
		}
		full.Store(false)
		free.Store(1 << 30)
		moved(t, p, ids[0], "b")
		exactly(t, b, ids[0], want[0])
	})
}

// Two copies fit individually but not together. The second waits until the first is done.
func TestRunningCopiesReserveSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		var free atomic.Int64
		free.Store(120 << 10)
		b.freeDisk = func() (cluster.Bytes, error) { return cluster.Bytes(free.Load()), nil }
		hold, held := make(chan struct{}), make(chan struct{}, 100)
		b.onDisk(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileWriteAt && strings.Contains(op.Path, "staging") &&
				strings.Contains(op.Path, "/0/") {
				held <- struct{}{}
				<-hold
			}
			return nil
		})
		ids, want := opened(t, a, b, 2)
		more := fill(t, a, ids[1], "more", 50, 1000)
		p.setTarget(ids[0], "b")
		<-held
		p.setTarget(ids[1], "b")
		eventually.Holds(t, "the second is blocked by the first", func() bool {
			m := progressOf(b, ids[1])
			return m.Phase == cluster.PhaseBlocked && strings.Contains(m.LastError, "other copies need ")
		})
		close(hold)
		moved(t, p, ids[0], "b")
		moved(t, p, ids[1], "b")
		exactly(t, b, ids[1], append(want[1], more...))
	})
}

// One partition's segment is unreadable at the source. Its move backs off and reports the error without staging more
// data, while the other moves complete. It completes too once the disk recovers.
func TestFailingReadsAtTheSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		a.segment = 8 << 10
		var broken atomic.Bool
		var failed atomic.Int64
		var which atomic.Value
		a.onDisk(func(op errorfs.Op) error {
			reads := op.Kind == errorfs.OpFileRead || op.Kind == errorfs.OpFileReadAt
			if !broken.Load() || !reads || !strings.Contains(op.Path, "/0/") {
				return nil
			}
			which.CompareAndSwap(nil, path.Base(op.Path))
			if which.Load() != path.Base(op.Path) {
				return nil
			}
			failed.Add(1)
			return syscall.EIO
		})
		ids, want := opened(t, a, b, 8)
		broken.Store(true)
		for _, id := range ids {
			p.setTarget(id, "b")
		}
		for i, id := range ids[1:] {
			moved(t, p, id, "b")
			exactly(t, b, id, want[i+1])
		}
		var before cluster.MoveProgress
		eventually.Holds(t, "the move says that it failed", func() bool {
			before = progressOf(b, ids[0])
			return before.Phase == cluster.PhaseWaiting && before.LastError != "" && before.Attempt >= 3
		})
		eventually.Holds(t, "it is tried again", func() bool {
			return progressOf(b, ids[0]).Attempt >= before.Attempt+2
		})
		now := progressOf(b, ids[0])
		if now.Done > now.Total || now.Done > before.Done && before.Done == before.Total || failed.Load() == 0 {
			t.Errorf("%d reads failed; staged %d of %d, before %d", failed.Load(), now.Done, now.Total, before.Done)
		}
		if got := p.assignment(ids[0]); got.Owner != "a" {
			t.Errorf("the assignment is %+v", got)
		}
		broken.Store(false)
		moved(t, p, ids[0], "b")
		exactly(t, b, ids[0], want[0])
	})
}
