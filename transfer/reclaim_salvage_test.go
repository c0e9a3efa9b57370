package transfer_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// promoteAway force-promotes b's copy after a has acknowledged count records that b never received, and returns those
// records. It leaves a down.
func promoteAway(
	t *testing.T, p *plane, a, b *node, id cluster.PartitionID, count, size int,
) (cluster.MoveID, []string) {
	t.Helper()
	m := copyWithoutFreeze(t, p, b, id)
	inc, _ := a.session()
	_ = a.server.Close()
	late := fill(t, a, id, "late", count, size)
	a.kill()
	p.markDead("a", inc)
	eventually.Holds(t, "promoted", func() bool { return p.assignment(id).Owner == "b" })
	p.setFault(nil)
	return m, late
}

func (n *node) salvagedValues() (out []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.salvaged {
		out = append(out, string(r.Value))
	}
	return out
}

// I9: the records that salvage skips would exist only in the promoted copy, so the old copy stays until that one has
// been opened.
func TestSalvagedCopyStaysUntilTheOwnerOpened(t *testing.T) {
	p, a, b, id := pair(t)
	fill(t, a, id, "kept", 30, 100)
	b.before("opening", func() error { return errCrash })
	move, late := promoteAway(t, p, a, b, id, 2, 100)
	a.boot()
	a.register()
	eventually.Holds(t, "salvaged", func() bool { return slices.Equal(a.salvagedValues(), late) })
	notReclaimed(t, a, "b has not opened")
	inQuarantine(t, a)
	// The promotion record is retained while the source may still ask for it.
	prune(t, b, 1)
	b.beforeEach(func(string) error { return nil })
	b.restart()
	reclaimed(t, p, a, id, move)
	prune(t, b, 0)
}

// inQuarantine checks that the node has exactly one copy, which is quarantined.
func inQuarantine(t *testing.T, n *node) {
	t.Helper()
	if copies := n.copies(); len(copies) != 1 || copies[0].Place != store.Quarantined {
		t.Fatalf("copies at %s: %v; want the one in quarantine", n.id, copies)
	}
}

// reclaimed waits until a has deleted its copy and marker, and the move's outcome is gone.
func reclaimed(t *testing.T, p *plane, a *node, id cluster.PartitionID, move cluster.MoveID) {
	t.Helper()
	eventually.Holds(t, "reclaimed", func() bool {
		_, recorded := p.outcome(id, move)
		return a.empty() && !recorded
	})
}

func prune(t *testing.T, n *node, want int) {
	t.Helper()
	must.OK(t, n.mover.PrunePromotions(t.Context()))
	left, err := n.journal.Load("promoted/")
	if err != nil || len(left) != want {
		t.Fatalf("%d records of promotions, %v; want %d", len(left), err, want)
	}
}

// I2, I9: the copy of a source that returns after a promotion is corrupt. Salvage skips only the corrupt part, and the
// copy is retained, even across restarts.
func TestI9DamagedCopyIsSalvagedAroundTheDamageAndKept(t *testing.T) {
	for name, failAfter := range map[string]int{"in one go": 0, "cut off behind the damage": 501} {
		t.Run(name, func(t *testing.T) { damagedCopyIsKept(t, failAfter) })
	}
}

func damagedCopyIsKept(t *testing.T, failAfter int) {
	p, a, b, id := pair(t)
	fill(t, a, id, "kept", 10, 100)
	_, late := promoteAway(t, p, a, b, id, 1500, 200)
	dir := "store/partitions/" + itoa(uint64(id.Topic)) + "/0"
	names := segmentsIn(t, a.fs, dir)
	if len(names) < 3 {
		t.Fatalf("%d segments: %v", len(names), names)
	}
	change(t, a.fs, names[1], func(c []byte) []byte { c[5000] ^= 0xff; return c })
	check := func() {
		t.Helper()
		var err error
		eventually.Holds(t, "salvaged around the damage", func() bool {
			for _, m := range a.source.Ended() {
				_, _, err = a.reclaim.Step(t.Context(), m)
			}
			got := a.salvagedValues()
			return cluster.ReasonOf(err) == cluster.ReasonCorrupt && len(got) > 0 &&
				got[len(got)-1] == late[len(late)-1]
		})
		inQuarantine(t, a)
	}
	a.boot()
	a.mu.Lock()
	a.failAfter = failAfter
	a.mu.Unlock()
	a.register()
	if failAfter > 0 {
		eventually.Holds(t, "salvage is cut off", func() bool { return len(a.salvagedValues()) >= failAfter })
		a.kill()
		a.mu.Lock()
		a.failAfter = 0
		a.mu.Unlock()
		a.start()
	}
	check()
	got := a.salvagedValues()
	if len(got) < len(late)*2/3 || !slices.Contains(got, late[0]) {
		t.Fatalf("salvaged %d of %d records", len(got), len(late))
	}
	a.restart()
	check()
}

// I7: a fence takes effect when it is set, not when the move's goroutine processes it.
func TestI7FenceTakesEffectImmediately(t *testing.T) {
	p, a, b := hosts(t)
	gate, reached := make(chan struct{}), make(chan struct{})
	var once sync.Once
	a.observeSource = func(effect string, after bool) error {
		if effect == "granting" && !after {
			once.Do(func() { close(reached) })
			<-gate
		}
		return nil
	}
	id := partition(a, b)
	fill(t, a, id, "r", 5, 100)
	p.setTarget(id, "b")
	<-reached
	defer close(gate)
	must.OK(t, a.store.Close(id))
	unknown := func(cluster.PartitionID) (cluster.Epoch, bool) { return 0, false }
	must.OK(t, a.source.Fence(context.Background(), unknown))
	_ = a.source.Owned(id, p.assignment(id).OwnerEpoch)
	if err := a.append(id, "behind the fence"); err == nil {
		t.Fatal("a fenced copy accepts an append")
	}
}

// A deleted journal entry reappears after a crash, for a move that ended before the current copy arrived. That move
// must finish, because the partition cannot be opened while it is busy.
func TestStaleJournalEntryReleasesThePartition(t *testing.T) {
	p, a, b, id := pair(t)
	fill(t, a, id, "r", 5, 100)
	first := p.setTarget(id, "b")
	moved(t, p, id, "b")
	eventually.Holds(t, "reclaimed at a", func() bool { _, ok := p.outcome(id, first); return !ok })
	second := p.setTarget(id, "a")
	moved(t, p, id, "a")
	eventually.Holds(t, "reclaimed at b", func() bool { _, ok := p.outcome(id, second); return !ok })
	st := move.New(id, first, "b")
	st.Phase = move.Reporting
	enc, err := st.Encode()
	must.OK(t, err)
	a.kill()
	must.OK(t, a.journal.Save("move/"+itoa(uint64(id.Topic))+"/0/"+itoa(uint64(first)), enc))
	a.start()
	eventually.Holds(t, "served again", func() bool { return a.append(id, "again") == nil && !a.mover.Busy(id) })
	_ = b
}

// A copy whose move the controllers have forgotten needs an operator. It is retained, and the Reclaimer reports it.
func TestI9CopyOfAForgottenMoveIsKeptAndReported(t *testing.T) {
	p, a, _, id := pair(t)
	fill(t, a, id, "r", 5, 100)
	a.keepCopies() // a step of the node's own loop may still act on a read from before the move is forgotten
	m := p.setTarget(id, "b")
	moved(t, p, id, "b")
	eventually.Holds(t, "a has let go", func() bool { return len(a.source.Ended()) == 1 })
	must.OK(t, (nodePlane{p, "a"}).ReportReclaimed(t.Context(), id, m))
	var markers []transfer.Marker
	if markers = a.source.Ended(); len(markers) != 1 {
		t.Fatal(markers)
	}
	done, _, err := a.reclaimer(a.moved()).Step(t.Context(), markers[0])
	if done || cluster.ReasonOf(err) != cluster.ReasonBlocked || !strings.Contains(err.Error(), "owner b") {
		t.Fatalf("%t, %v", done, err)
	}
	if copies := a.copies(); len(copies) != 1 {
		t.Fatalf("copies at a: %v", copies)
	}
}
