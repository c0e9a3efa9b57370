package transfer_test

import (
	"sync"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
)

// I1: a lagging watch or the journal may replay a finished move. The destination must not reopen a copy that it has
// since handed off.
func TestI1ReplayedMoveDoesNotReopenHandedOffCopy(t *testing.T) {
	p, a, b, id := pair(t)
	want := fill(t, a, id, "r", 20, 100)
	first := p.setTarget(id, "b")
	late := p.assignment(id)
	moved(t, p, id, "b")
	eventually.Holds(t, "the first move is done", func() bool { return len(b.mover.Progress()) == 0 })

	// Drop the new owner's report, so that the stale copy is retained.
	p.cut(func(node cluster.NodeID, method string, _ bool) bool { return node == "a" && method == "ReportOpened" })
	p.setTarget(id, "a")
	eventually.Holds(t, "a serves again", func() bool { return a.append(id, "later") == nil })
	eventually.Holds(t, "b has closed its copy", b.closed)

	if late.MoveID != first || late.Target != "b" {
		t.Fatalf("the late view is %+v, want move %d to b", late, first)
	}
	// The lower-level guard: the marker refuses a delayed open.
	if err := b.source.Owned(id, late.Epoch); cluster.ReasonOf(err) != cluster.ReasonFrozen {
		t.Fatalf("opening at b, which has handed the partition on: %v, want FROZEN", err)
	}
	b.mover.Observe(late)
	eventually.Holds(t, "the repetition is done", func() bool { return len(b.mover.Progress()) == 0 })
	if err := b.append(id, "stale"); cluster.ReasonOf(err) != cluster.ReasonNotOwner {
		t.Fatalf("append at b, which has handed the partition on: %v, want NOT_OWNER", err)
	}
	checkHolds(t, a, id, append(want, "later"))
}

// The topic is deleted between the source's read of a move and the creation of its marker. Such a marker would never
// learn of the deletion, so it must not be created.
func TestNoMarkerOfADeletedTopic(t *testing.T) {
	p, a, b, id := pair(t)
	fill(t, a, id, "r", 5, 100)
	a.blind.Store(true) // forces a linearizable read
	var once sync.Once
	p.setFault(func(node cluster.NodeID, method string, after bool) error {
		if node == "a" && method == "ReadMove" && after {
			once.Do(func() {
				p.must(&storagev1.DeleteTopic{TopicId: uint64(id.Topic)})
				a.source.ObserveRemoved(id)
			})
		}
		return nil
	})
	p.setTarget(id, "b")
	// Notify b only afterwards: each notification interrupts the move, which would then never reach the source's read.
	eventually.Holds(t, "the topic is deleted", func() bool { return p.assignment(id).Owner == "" })
	b.mover.ObserveRemoved(id)
	eventually.Holds(t, "the move is over", func() bool { return len(b.mover.Progress()) == 0 })
	if m := a.source.Marked(); len(m) != 0 {
		t.Fatalf("markers %v of a deleted topic", m)
	}
}
