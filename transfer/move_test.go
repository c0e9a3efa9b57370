package transfer_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// checkHolds checks that the partition is open at n and contains every value.
func checkHolds(t *testing.T, n *node, id cluster.PartitionID, want []string) {
	t.Helper()
	var got []string
	eventually.Holds(t, fmt.Sprintf("%s is open at %s", id, n.id), func() (ok bool) {
		_, err := n.store.Log(id)
		return err == nil
	})
	got, err := n.read(id)
	if err != nil {
		t.Fatalf("read %s at %s: %v", id, n.id, err)
	}
	have := map[string]bool{}
	for _, v := range got {
		have[v] = true
	}
	for _, v := range want {
		if !have[v] {
			t.Fatalf("acknowledged record %q is not at %s: it has %d records, %d were acknowledged",
				v, n.id, len(got), len(want))
		}
	}
}

// writer appends to whichever node accepts, until stop is closed. The returned function waits for it and returns the
// acknowledged values.
func writer(
	p *plane, id cluster.PartitionID, name string, size int, stop <-chan struct{}, nodes ...*node,
) func() []string {
	var acked []string
	var wg sync.WaitGroup
	pad := strings.Repeat("x", size)
	wg.Go(func() {
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for i := 0; ; i++ {
			v := fmt.Sprintf("%s-%d-%s", name, i, pad)
			for done := false; !done; {
				for _, n := range nodes {
					if !done && n.append(id, v) == nil {
						acked = append(acked, v)
						done = true
					}
				}
				select {
				case <-stop:
					return
				case <-tick.C:
				}
			}
		}
	})
	return func() []string { wg.Wait(); return acked }
}

// A partition with several segments moves while two producers write. The new owner has every acknowledged record, the
// old copy is deleted, and only the tail was read during the freeze.
func TestMoveUnderLoad(t *testing.T) {
	p, a, b, id := pair(t)
	pad := strings.Repeat("y", 1000)
	var want []string
	for i := range 40 {
		values := make([]string, 20)
		for k := range values {
			values[k] = fmt.Sprintf("pre-%d-%d-%s", i, k, pad)
		}
		must.OK(t, a.append(id, values...))
		want = append(want, values...)
	}
	l, err := a.store.Log(id)
	must.OK(t, err)
	outOfOrder := cluster.OffsetRanges{{From: 18, To: 30}, {From: 40, To: 800}}
	must.OK(t, l.Commit("g", 17, outOfOrder))
	stop := make(chan struct{})
	w1 := writer(p, id, "w1", 100, stop, a, b)
	w2 := writer(p, id, "w2", 10, stop, a, b)
	move := p.setTarget(id, "b")
	eventually.Holds(t, "flip to b", func() bool { return p.settled(id, "b") })
	eventually.Holds(t, "b accepts", func() bool { return b.append(id, "after") == nil })
	close(stop)
	want = append(append(append(want, w1()...), w2()...), "after")
	checkHolds(t, b, id, want)
	lb, err := b.store.Log(id)
	must.OK(t, err)
	if off, acked, ok := lb.Position("g"); !ok || off != 17 || !slices.Equal(acked, outOfOrder) {
		t.Errorf("at b the group is at %d and has acknowledged %v, %t; want 17 and %v", off, acked, ok, outOfOrder)
	}
	eventually.Holds(t, "a reclaimed", a.empty)
	if _, ok := p.outcome(id, move); ok {
		t.Error("the outcome is still there after the reclaim")
	}
	rec := p.record(move)
	if rec.Kind != cluster.OutcomeFlipped || rec.Stats.Bytes < 800_000 || rec.Stats.Freeze <= 0 ||
		rec.Stats.FrozenReadBytes > 600_000 {
		t.Errorf("history: %+v", rec)
	}
	t.Logf("stats %+v", rec.Stats)
	// The source may finish before the destination has received the response to its report.
	eventually.Holds(t, "no moves are left", func() bool { return len(b.mover.Progress()) == 0 })
}

// Empty partitions move like any other, and quickly.
func TestEmptyPartitions(t *testing.T) {
	const n = 100
	p, a, b := hosts(t)
	ids := partitions(a, b, n)
	start := time.Now()
	for _, id := range ids {
		p.setTarget(id, "b")
	}
	eventually.Holds(t, "all at b", func() bool { return a.closed() && p.settled(ids[n-1], "b") })
	t.Logf("%d empty moves in %s", n, time.Since(start))
	for _, id := range ids {
		eventually.Holds(t, "settled", func() bool { return p.settled(id, "b") })
		if err := b.append(id, "first"); err != nil {
			t.Fatalf("append to %s: %v", id, err)
		}
		checkHolds(t, b, id, []string{"first"})
	}
}
