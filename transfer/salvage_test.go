package transfer_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// promoteAway has b take over a's partition without a freeze, after a has acknowledged count records that b never
// got, and returns them. a is down at the end.
func promoteAway(
	t *testing.T, p *plane, a, b *node, id cluster.PartitionID, count, size int,
) (cluster.MoveID, []string) {
	t.Helper()
	m := copiedAlone(t, p, b, id)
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

// I9: what salvage leaves out is in the promoted copy alone, so the old copy stays until that one was opened.
func TestC80SalvagedCopyStaysUntilTheOwnerOpened(t *testing.T) {
	p, a, b, id := pair(t)
	fill(t, a, id, "kept", 30, 100)
	b.before("opening", func() error { return errCrash })
	move, late := promoteAway(t, p, a, b, id, 2, 100)
	a.boot()
	a.register()
	eventually.Holds(t, "salvaged", func() bool { return slices.Equal(a.salvagedValues(), late) })
	notReclaimed(t, a, "b has not opened")
	inQuarantine(t, a)
	// The record of what the promoted copy is made of stays while the source may ask.
	prune(t, b, 1)
	b.beforeEach(func(string) error { return nil })
	b.restart()
	reclaimed(t, p, a, id, move)
	prune(t, b, 0)
}

// inQuarantine wants one copy, which was set aside.
func inQuarantine(t *testing.T, n *node) {
	t.Helper()
	if copies := n.copies(); len(copies) != 1 || copies[0].Place != store.Quarantined {
		t.Fatalf("copies at %s: %v; want the one in quarantine", n.id, copies)
	}
}

// reclaimed waits until a has nothing left of a move.
func reclaimed(t *testing.T, p *plane, a *node, id cluster.PartitionID, move cluster.MoveID) {
	t.Helper()
	eventually.Holds(t, "reclaimed", func() bool {
		_, recorded := p.outcome(id, move)
		return a.empty() && !recorded
	})
}

func prune(t *testing.T, n *node, want int) {
	t.Helper()
	must(t, n.mover.PrunePromotions(t.Context()))
	left, err := n.journal.Load("promoted/")
	if err != nil || len(left) != want {
		t.Fatalf("%d records of promotions, %v; want %d", len(left), err, want)
	}
}

// I2, I9: damage in the copy of a source that returns after a promotion hides what lies in it, and nothing around
// it. The copy is kept, through restarts too.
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

// I7: a fence holds from when it was set, and not from when the move's goroutine comes to it.
func TestI7NothingOpensBehindAFenceThatWasJustSet(t *testing.T) {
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
	must(t, a.store.Close(id))
	unknown := func(cluster.PartitionID) (cluster.Epoch, bool) { return 0, false }
	must(t, a.source.Fence(context.Background(), unknown))
	_ = a.source.Owned(id, p.assignment(id).OwnerEpoch)
	if err := a.append(id, "behind the fence"); err == nil {
		t.Fatal("a fenced copy accepts an append")
	}
}

// A journal entry that came back after a crash, of a move that was over before the present copy came, must not hold
// the partition: nobody else may open it while a move is busy.
func TestJournalEntryOfALongEndedMoveLetsGo(t *testing.T) {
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
	must(t, err)
	a.kill()
	must(t, a.journal.Save("move/"+itoa(uint64(id.Topic))+"/0/"+itoa(uint64(first)), enc))
	a.start()
	eventually.Holds(t, "served again", func() bool { return a.append(id, "again") == nil && !a.mover.Busy(id) })
	_ = b
}

// A marker whose move is not known any more, while its copy is still there, is somebody's to look at: it is kept, and
// it says so.
func TestI9CopyOfAForgottenMoveIsKeptAndReported(t *testing.T) {
	p, a, _, id := pair(t)
	fill(t, a, id, "r", 5, 100)
	release := a.keepCopies()
	m := p.setTarget(id, "b")
	moved(t, p, id, "b")
	eventually.Holds(t, "a has let go", func() bool { return len(a.source.Ended()) == 1 })
	must(t, (nodePlane{p, "a"}).ReportReclaimed(t.Context(), id, m))
	release()
	var markers []transfer.Marker
	if markers = a.source.Ended(); len(markers) != 1 {
		t.Fatal(markers)
	}
	done, _, err := a.reclaim.Step(t.Context(), markers[0])
	if done || cluster.ReasonOf(err) != cluster.ReasonBlocked || !strings.Contains(err.Error(), "owner b") {
		t.Fatalf("%t, %v", done, err)
	}
	if copies := a.copies(); len(copies) != 1 {
		t.Fatalf("copies at a: %v", copies)
	}
}
