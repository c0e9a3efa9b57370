package etcdraft_test

import (
	"errors"
	"flag"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// A removed member that is restarted fails immediately, with an error that gives the remedy.
func TestRemovedMemberSaysWhyAndStops(t *testing.T) {
	c := running(t, 3)
	consensustest.Propose(t, c, "x")
	gone := 0
	if consensustest.Leader(t, c) == 0 {
		gone = 1
	}
	h := c.hosts[gone]
	c.stop(h) // It misses its own removal.
	rest := []int{1 - gone, 2}
	must.OK(t, c.Backend(consensustest.Leader(t, c, rest...)).Remove(consensustest.Context(t), consensus.ID(gone+1)))
	c.start(h)
	<-h.backend.Done()
	refused(t, "a removed member", h.backend.Err(), consensus.ErrRemoved, "--join", h.name)
	consensustest.Alike(t, c, rest...)
}

// removals is how often TestRemoveLeaderUnderLoad removes the leader.
var removals = flag.Int("removals", 8, "how many leaders are removed")

// The leader is replaced repeatedly while a client writes. Writes never pause for more than a few elections, and each
// removed leader stops with ErrRemoved.
func TestRemoveLeaderUnderLoad(t *testing.T) {
	const bound = 5 * time.Second
	c := newRawCluster(t, 3, 200)
	c.startAll()
	var mu sync.Mutex
	alive := []int{0, 1, 2}
	// backend picks a live member round-robin.
	backend := func(n int) consensus.Backend {
		mu.Lock()
		defer mu.Unlock()
		return c.Backend(alive[n%len(alive)])
	}
	stop := make(chan struct{})
	var wg sync.WaitGroup
	var worst time.Duration
	writes := 0
	wg.Go(func() {
		last := time.Now()
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			default:
			}
			if _, _, err := backend(n).Propose(consensustest.Context(t), []byte("w")); err == nil {
				worst, last = max(worst, time.Since(last)), time.Now()
				writes++
			}
		}
	})
	for range *removals {
		mu.Lock()
		n := c.Join()
		alive = append(alive, n)
		mu.Unlock()
		id := c.Backend(n).Status().Self
		var l int
		consensustest.Eventually(t, "the new member is promoted", func() bool {
			l = consensustest.Leader(t, c, alive...)
			return c.Backend(l).Promote(consensustest.Context(t), id) == nil
		})
		consensustest.Eventually(t, "the leader is removed", func() bool {
			l = consensustest.Leader(t, c, alive...)
			return c.Backend(l).Remove(consensustest.Context(t), c.Backend(l).Status().Self) == nil
		})
		<-c.Backend(l).Done()
		if err := c.Backend(l).Err(); !errors.Is(err, consensus.ErrRemoved) {
			t.Fatalf("a removed leader stopped with %v, want ErrRemoved", err)
		}
		mu.Lock()
		alive = slices.DeleteFunc(alive, func(i int) bool { return i == l })
		mu.Unlock()
	}
	consensustest.Leader(t, c, alive...)
	close(stop)
	wg.Wait()
	records := consensustest.Alike(t, c, alive...)
	if len(records) < writes || writes < *removals {
		t.Fatalf("%d records of %d acknowledged writes", len(records), writes)
	}
	if worst > bound {
		t.Fatalf("writes were out for %v, want at most %v", worst, bound)
	}
	t.Logf("%d writes, longest pause %v", writes, worst)
}
