package consensustest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
)

const never = uint64(1) << 40

func testOrder(t *testing.T, f Factory) {
	c := f(t, 3, never)
	const clients, each = 8, 40
	var wg sync.WaitGroup
	for k := range clients {
		wg.Go(func() {
			for i := range each {
				Propose(t, c, fmt.Sprintf("%d/%d", k, i))
			}
		})
	}
	wg.Wait()
	records := Alike(t, c)
	if len(records) != clients*each {
		t.Fatalf("%d records were applied, want %d", len(records), clients*each)
	}
	next := map[int]int{}
	for _, r := range records {
		var k, i int
		if _, err := fmt.Sscanf(r.Command, "%d/%d", &k, &i); err != nil || next[k] != i {
			t.Fatalf("command %q of client %d came when %d was due", r.Command, k, next[k])
		}
		next[k]++
	}
}

func testSingle(t *testing.T, f Factory) {
	c := f(t, 1, 20)
	Leader(t, c)
	for i := range 100 {
		res, index, err := c.Backend(0).Propose(Context(t), fmt.Appendf(nil, "%d", i))
		if err != nil || res != i+1 {
			t.Fatalf("propose: result %v, index %d, error %v; want result %d", res, index, err, i+1)
		}
	}
	c.Crash(0)
	if err := c.Backend(0).Barrier(Context(t)); err != nil {
		t.Fatal(err)
	}
	if got := len(c.Machine(0).Records()); got != 100 {
		t.Fatalf("after a crash %d records are applied behind a barrier, want 100", got)
	}
}

func testBarrier(t *testing.T, f Factory) {
	c := f(t, 3, never)
	for i := range 30 {
		command := fmt.Sprint("b", i)
		index := Propose(t, c, command)
		var wg sync.WaitGroup
		for k := range c.Len() {
			for range 3 {
				wg.Go(func() {
					if err := c.Backend(k).Barrier(Context(t)); err != nil {
						t.Errorf("barrier on member %d: %v", k, err)
					}
					if c.Machine(k).Count(command) != 1 || c.Machine(k).AppliedIndex() < index {
						t.Errorf("member %d passed the barrier without %q", k, command)
					}
				})
			}
		}
		wg.Wait()
	}
}

func testBarrierWithoutLeader(t *testing.T, f Factory) {
	c := f(t, 3, never)
	Propose(t, c, "before")
	c.Isolate(0, true)
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	if err := c.Backend(0).Barrier(ctx); err == nil {
		t.Fatal("a member that is cut off passed a barrier")
	}
	done := make(chan error, 1)
	go func() { done <- c.Backend(0).Barrier(Context(t)) }()
	Propose(t, c, "meanwhile", 1, 2)
	c.Isolate(0, false)
	if err := <-done; err != nil {
		t.Fatalf("a barrier that waits for a leader: %v", err)
	}
	if c.Machine(0).Count("meanwhile") != 1 {
		t.Fatal("the barrier passed without what was committed before it could pass")
	}
}

func testInTerm(t *testing.T, f Factory) {
	c := f(t, 1, never)
	b := c.Backend(Leader(t, c))
	Propose(t, c, "first")
	term, err := b.LeaderBarrier(Context(t))
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = b.Propose(consensus.InTerm(Context(t), term-1), []byte("stale"))
	if !errors.Is(err, consensus.ErrNotLeader) {
		t.Fatalf("a proposal of an earlier term: %v, want ErrNotLeader", err)
	}
	if _, _, err := b.Propose(consensus.InTerm(Context(t), term), []byte("current")); err != nil {
		t.Fatalf("a proposal of the current term: %v", err)
	}
	WantRecords(t, c, 2)
}

func testLeaderBarrier(t *testing.T, f Factory) {
	c := f(t, 3, never)
	l := Leader(t, c)
	Propose(t, c, "x")
	term, err := c.Backend(l).LeaderBarrier(Context(t))
	if err != nil || term != c.Backend(l).Status().Term || term == 0 {
		t.Fatalf("leader barrier: term %d, error %v; status says %+v", term, err, c.Backend(l).Status())
	}
	for _, i := range others(c, l) {
		if _, err := c.Backend(i).LeaderBarrier(Context(t)); !errors.Is(err, consensus.ErrNotLeader) {
			t.Fatalf("leader barrier on a follower: %v, want ErrNotLeader", err)
		}
	}
	c.Isolate(l, true)
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	if term, err := c.Backend(l).LeaderBarrier(ctx); err == nil {
		t.Fatalf("a leader that is cut off passed its barrier in term %d", term)
	}
	next := Leader(t, c, others(c, l)...)
	got, err := c.Backend(next).LeaderBarrier(Context(t))
	if err != nil || got <= term {
		t.Fatalf("leader barrier of the next leader: term %d after %d, error %v", got, term, err)
	}
}

func testNotLeader(t *testing.T, f Factory) {
	c := f(t, 3, never)
	l := Leader(t, c)
	for _, i := range others(c, l) {
		if _, _, err := c.Backend(i).Propose(Context(t), []byte("refused")); !errors.Is(err, consensus.ErrNotLeader) {
			t.Fatalf("propose on a follower: %v, want ErrNotLeader", err)
		}
	}
	Propose(t, c, "last")
	if records := Alike(t, c); len(records) != 1 {
		t.Fatalf("a refused proposal was applied: %v", records)
	}
}

// testDeposed checks that a deposed leader's proposals fail and are never applied after its successor's entries.
func testDeposed(t *testing.T, f Factory) {
	c := f(t, 3, never)
	l := Leader(t, c)
	Propose(t, c, "before")
	c.Isolate(l, true)
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	_, _, err := c.Backend(l).Propose(ctx, []byte("given up"))
	if !errors.Is(err, consensus.ErrOutcomeUnknown) && !errors.Is(err, consensus.ErrNotLeader) {
		t.Fatalf("propose at a leader that is cut off: %v, want ErrOutcomeUnknown", err)
	}
	const taken = 3
	errs := make(chan error, taken)
	for i := range taken {
		go func() {
			_, _, err := c.Backend(l).Propose(Context(t), fmt.Appendf(nil, "stale %d", i))
			errs <- err
		}()
	}
	Propose(t, c, "after", others(c, l)...)
	c.Isolate(l, false)
	for range taken {
		if err := <-errs; err == nil {
			t.Error("a deposed leader's proposal was accepted")
		}
	}
	Propose(t, c, "end")
	WantRecords(t, c, 3) // before, after and end
}

// testLeadershipChange checks that a new leader and its followers have everything that the old leader acknowledged.
func testLeadershipChange(t *testing.T, f Factory) {
	c := f(t, 3, never)
	for round := range 3 {
		command := fmt.Sprint("round ", round)
		Propose(t, c, command)
		l := Leader(t, c)
		rest := others(c, l)
		old, changed := c.Backend(rest[0]).Status(), c.Backend(rest[0]).Changed()
		c.Isolate(l, true)
		next := Leader(t, c, rest...)
		if _, err := c.Backend(next).LeaderBarrier(Context(t)); err != nil && !errors.Is(err, consensus.ErrNotLeader) {
			t.Fatalf("barrier of the next leader: %v", err)
		} else if err == nil && c.Machine(next).Count(command) != 1 {
			t.Fatalf("the next leader passed a barrier without %q", command)
		}
		for _, i := range rest {
			if err := c.Backend(i).Barrier(Context(t)); err != nil || c.Machine(i).Count(command) != 1 {
				t.Fatalf("member %d passed a barrier with error %v, and %q applied %d times",
					i, err, command, c.Machine(i).Count(command))
			}
		}
		<-changed
		if s := c.Backend(rest[0]).Status(); s.Term <= old.Term {
			t.Fatalf("the term went from %d to %d over a change of leader", old.Term, s.Term)
		}
		c.Isolate(l, false)
		WantRecords(t, c, round+1)
	}
}

// testDurable checks that acknowledged commands survive stopping each member in turn with end.
func testDurable(end func(c Cluster, i int)) func(*testing.T, Factory) {
	return func(t *testing.T, f Factory) {
		c := f(t, 3, 30)
		for round := range 3 {
			ProposeMany(t, c, 40)
			for i := range c.Len() {
				end(c, i)
			}
			WantRecords(t, c, (round+1)*40)
		}
	}
}

func testStateMachineError(t *testing.T, f Factory) {
	c := f(t, 3, never)
	l := Leader(t, c)
	bad := others(c, l)[0]
	errDisk := errors.New("disk on fire")
	c.Machine(bad).FailNext(errDisk)
	Propose(t, c, "x", others(c, bad)...)
	wantEnd(t, c.Backend(bad), errDisk)
	if c.Machine(bad).Count("x") != 0 {
		t.Fatal("the entry was skipped")
	}
	Propose(t, c, "y", others(c, bad)...)
	c.Crash(bad)
	Leader(t, c)
	Alike(t, c)
}

func testStop(t *testing.T, f Factory) {
	c := f(t, 3, never)
	l := Leader(t, c)
	release := c.Machine(l).Hold()
	defer release()
	errs := make(chan error, 2)
	go func() {
		_, _, err := c.Backend(l).Propose(Context(t), []byte("x"))
		errs <- err
	}()
	Eventually(t, "the others applied it", func() bool { return c.Machine(others(c, l)[0]).Count("x") == 1 })
	stopped := make(chan error, 1)
	go func() { stopped <- c.Backend(l).Stop() }()
	release()
	if err := <-stopped; err != nil {
		t.Fatalf("stop: %v", err)
	}
	if err := <-errs; err != nil && !errors.Is(err, consensus.ErrOutcomeUnknown) {
		t.Fatalf("a proposal in flight at the stop: %v, want nil or ErrOutcomeUnknown", err)
	}
	<-c.Backend(l).Done()
	if err := c.Backend(l).Err(); err != nil {
		t.Fatalf("error after Stop: %v", err)
	}
	if _, _, err := c.Backend(l).Propose(Context(t), []byte("y")); !errors.Is(err, consensus.ErrStopped) {
		t.Fatalf("propose after Stop: %v, want ErrStopped", err)
	}
	if err := c.Backend(l).Barrier(Context(t)); !errors.Is(err, consensus.ErrStopped) {
		t.Fatalf("barrier after Stop: %v, want ErrStopped", err)
	}
	if err := c.Backend(l).Stop(); err != nil {
		t.Fatalf("second stop: %v", err)
	}
}

// neverApplied reports whether an error means that the proposal will never be applied.
func neverApplied(err error) bool {
	return errors.Is(err, consensus.ErrNotLeader) || errors.Is(err, consensus.ErrBusy) ||
		errors.Is(err, consensus.ErrRefused)
}

// testOnce proposes while leaders are isolated and members crash. An acknowledged command must be applied once, a
// refused one never, and one with an unknown outcome at most once.
func testOnce(t *testing.T, f Factory) {
	c := f(t, 3, 40)
	var mu sync.Mutex
	outcomes := map[string]error{}
	for round := range 6 {
		l := Leader(t, c)
		var backends []consensus.Backend
		for i := range c.Len() {
			backends = append(backends, c.Backend(i))
		}
		ctx, stop := context.WithCancel(context.Background())
		var accepted atomic.Int64
		var wg sync.WaitGroup
		for k := range 4 {
			wg.Go(func() {
				for n := k; ctx.Err() == nil; n++ {
					if b := backends[n%len(backends)]; b.Status().IsLeader() {
						command := fmt.Sprintf("%d/%d/%d", round, k, n)
						short, cancel := context.WithTimeout(ctx, time.Second)
						_, _, err := b.Propose(short, []byte(command))
						cancel()
						mu.Lock()
						outcomes[command] = err
						mu.Unlock()
						if err == nil {
							accepted.Add(1)
							continue
						}
					}
					<-time.After(time.Millisecond) // then try the next member
				}
			})
		}
		Eventually(t, "proposals are accepted", func() bool { return accepted.Load() > 20 })
		if round%2 == 0 {
			c.Isolate(l, true)
			Leader(t, c, others(c, l)...)
			c.Isolate(l, false)
		} else {
			for i := range c.Len() {
				c.Crash(i)
			}
		}
		stop()
		wg.Wait()
	}
	// Once this is applied, no earlier proposal can still commit.
	Propose(t, c, "end")
	Alike(t, c)
	applied, doubtful := 0, 0
	for command, err := range outcomes {
		n := c.Machine(0).Count(command)
		switch {
		case err == nil && n == 1:
			applied++
		case err == nil, neverApplied(err) && n > 0, n > 1:
			t.Errorf("%s was applied %d times, and answered with %v", command, n, err)
		case !neverApplied(err):
			doubtful++
		}
	}
	t.Logf("%d applied, %d with an unknown outcome", applied, doubtful)
}

// testSnapshot checks that an isolated member catches up from a snapshot after the log was compacted, with or without a
// restart.
func testSnapshot(t *testing.T, f Factory) {
	c := f(t, 3, 20)
	Propose(t, c, "before")
	for round, restarted := range []bool{false, true} {
		lag := others(c, Leader(t, c))[0]
		c.Isolate(lag, true)
		ProposeMany(t, c, 120, others(c, lag)...)
		if restarted {
			c.Crash(lag)
		}
		before := c.Machine(lag).Restores()
		c.Isolate(lag, false)
		WantRecords(t, c, 1+(round+1)*120)
		wantRestore(t, c, lag, before)
		c.Crash(lag)
		Leader(t, c)
		Alike(t, c)
	}
}

// testNothing checks that a new, empty member catches up from the log or from a snapshot.
func testNothing(t *testing.T, f Factory) {
	for _, compactEvery := range []uint64{never, 20} {
		c := f(t, 3, compactEvery)
		ProposeMany(t, c, 90)
		n := c.Join()
		WantRecords(t, c, 90)
		if compactEvery != never {
			wantRestore(t, c, n, 0)
		}
	}
}
