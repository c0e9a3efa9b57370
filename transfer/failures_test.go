package transfer_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A flip that fails temporarily is retried and the move completes, whatever the error, and even if the errors outlast
// the freeze.
func TestFlipIsRetriedAfterErrors(t *testing.T) {
	for name, fail := range map[string]error{
		"unreachable": errUnreachable,
		"no leader":   cluster.Errorf(cluster.ReasonNoLeader, "an election"),
		"limit":       cluster.Errorf(cluster.ReasonLimit, "too much at once"),
		"bug":         cluster.Errorf(cluster.ReasonBug, "a handler panicked"),
	} {
		for _, long := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, outlasts the freeze: %t", name, long), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					p, a, b, id := expiringPair(t)
					want := fill(t, a, id, "r", 20, 100)
					var asked atomic.Int64
					p.setFault(func(n cluster.NodeID, method string, after bool) error {
						if n != "b" || method != "CompleteMove" || after {
							return nil
						}
						k := asked.Add(1)
						if g := p.assignment(id); k <= 2 || long && g.Granted && g.Handoff == 1 {
							return fail
						}
						return nil
					})
					p.setTarget(id, "b")
					moved(t, p, id, "b")
					checkHolds(t, b, id, want)
					if asked.Load() < 3 {
						t.Errorf("the flip was asked for %d times, and failed twice", asked.Load())
					}
				})
			})
		}
	}
}

// I2: appends that are larger than a segment and slow to sync continue across freezes and the flip. The new owner has
// all of an acknowledged append and none of a refused one.
func TestLargeSlowAppendAcrossAFreeze(t *testing.T) {
	p, a, b := hosts(t)
	b.settings.HandoffTTL = shortTTL
	a.onDisk(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSyncData {
			<-time.After(20 * time.Millisecond)
		}
		return nil
	})
	id := partition(a, b)
	const size = 60 // records of 4 KiB, in segments of 64 KiB
	type attempt struct {
		name string
		err  error
	}
	var mu sync.Mutex
	var attempts []attempt
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for w := range 2 {
		wg.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				values := make([]string, size)
				name := fmt.Sprintf("big-%d-%d", w, i)
				for k := range values {
					values[k] = fmt.Sprintf("%s-%d-%s", name, k, strings.Repeat("z", 4<<10))
				}
				err := a.append(id, values...)
				mu.Lock()
				attempts = append(attempts, attempt{name, err})
				mu.Unlock()
				if cluster.ReasonOf(err) == cluster.ReasonNotOwner {
					return
				}
				// Slow down gradually, so that the copy catches up on any machine.
				<-time.After(time.Duration(i) * time.Millisecond)
			}
		})
	}
	eventually.Holds(t, "some are in", func() bool { mu.Lock(); defer mu.Unlock(); return len(attempts) > 4 })
	firstFlipLost(p, id) // so that there are two freezes
	p.setTarget(id, "b")
	eventually.Holds(t, "the first freeze", func() bool { return p.assignment(id).Handoff > 0 })
	b.mover.SetSettings(fastSettings()) // the second freeze must not expire
	moved(t, p, id, "b")
	close(stop)
	wg.Wait()
	checkHolds(t, b, id, nil)
	got, err := b.read(id)
	must.OK(t, err)
	count := map[string]int{}
	for _, v := range got {
		count[strings.Join(strings.SplitN(v, "-", 4)[:3], "-")]++
	}
	acked, refused := 0, 0
	for _, x := range attempts {
		switch n, reason := count[x.name], cluster.ReasonOf(x.err); {
		case x.err == nil && n != size:
			t.Errorf("%s was acknowledged and %d of its %d records are there", x.name, n, size)
		case (reason == cluster.ReasonFrozen || reason == cluster.ReasonNotOwner) && n != 0:
			t.Errorf("%s was refused (%v) and %d of its records are there", x.name, x.err, n)
		case n != 0 && n != size:
			t.Errorf("%s (%v): half of it is there, %d of %d", x.name, x.err, n, size)
		case x.err == nil:
			acked++
		default:
			refused++
		}
	}
	if acked == 0 || refused == 0 {
		t.Errorf("%d acknowledged, %d refused: the test showed nothing", acked, refused)
	}
}

// The destination's disk fills up while the controllers are unreachable. The source remains the owner, the move is
// reported as blocked, and it completes automatically once there is free space.
func TestFullDestinationAndNoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		var full, leaderless atomic.Bool
		b.onDisk(func(op errorfs.Op) error {
			if full.Load() && strings.Contains(op.Path, "staging") &&
				(op.Kind == errorfs.OpFileWrite || op.Kind == errorfs.OpFileWriteAt || op.Kind == errorfs.OpCreate) {
				leaderless.Store(true)
				return syscall.ENOSPC
			}
			return nil
		})
		p.cut(func(n cluster.NodeID, _ string, after bool) bool { return n == "b" && leaderless.Load() && !after })
		id := partition(a, b)
		want := fill(t, a, id, "r", 50, 1000)
		full.Store(true)
		p.setTarget(id, "b")
		eventually.Holds(t, "the move is blocked and says why", func() bool {
			m := progressOf(b, id)
			return m.Phase == cluster.PhaseBlocked && strings.Contains(m.LastError, syscall.ENOSPC.Error())
		})
		want = append(want, fill(t, a, id, "meanwhile", 10, 100)...)
		if got := p.assignment(id); got.Owner != "a" || got.Granted {
			t.Errorf("nothing was copied, and the assignment is %+v", got)
		}
		full.Store(false)
		leaderless.Store(false)
		moved(t, p, id, "b")
		exactly(t, b, id, want)
	})
}

// The install fails on a read-only disk while the controllers are unreachable. The freeze lasts until they are back,
// and then ends without a flip.
func TestInstallFailsWithoutALeader(t *testing.T) {
	p, a, b := hosts(t)
	var broken, leaderless atomic.Bool
	b.onDisk(func(op errorfs.Op) error {
		if broken.Load() && op.Kind == errorfs.OpRename && strings.Contains(op.Path, "staging") {
			leaderless.Store(true)
			return syscall.EROFS
		}
		return nil
	})
	p.cut(func(_ cluster.NodeID, _ string, after bool) bool { return leaderless.Load() && !after })
	id := partition(a, b)
	want := fill(t, a, id, "r", 50, 1000)
	broken.Store(true)
	p.setTarget(id, "b")
	eventually.Holds(t, "the install fails", leaderless.Load)
	if err := a.append(id, "frozen"); cluster.ReasonOf(err) != cluster.ReasonFrozen {
		t.Errorf("append while the flip's outcome is unknown: %v, want FROZEN", err)
	}
	broken.Store(false)
	leaderless.Store(false)
	moved(t, p, id, "b")
	exactly(t, b, id, want)
}

// I6: the destination's disk hangs during the freeze. Without progress the freeze expires, so the source accepts writes
// again after the TTL and the revocation. The move completes once the disk recovers.
func TestStuckTailLosesTheFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		b.settings.HandoffTTL = shortTTL
		var armed atomic.Bool
		hangs, release := make(chan struct{}), make(chan struct{})
		var once sync.Once
		b.onDisk(func(op errorfs.Op) error {
			syncs := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData
			if armed.Load() && strings.Contains(op.Path, "staging") && (op.Kind == errorfs.OpFileWriteAt || syncs) {
				once.Do(func() { close(hangs) })
				<-release
			}
			return nil
		})
		id := partition(a, b)
		want := fill(t, a, id, "r", 20, 1000)
		b.before("copying_tail", func() error { armed.Store(true); return nil })
		p.setTarget(id, "b")
		<-hangs
		stuck := time.Now()
		eventually.Holds(t, "the source accepts again", func() bool { return a.append(id, "meanwhile") == nil })
		if took := time.Since(stuck); took > 10*b.settings.HandoffTTL {
			t.Errorf("it took %s, the TTL is %s", took, b.settings.HandoffTTL)
		}
		if g := p.assignment(id); g.Granted && g.Handoff == 1 {
			t.Errorf("it accepts while the grant is live: %+v", g)
		}
		armed.Store(false)
		close(release)
		moved(t, p, id, "b")
		exactly(t, b, id, append(want, "meanwhile"))
	})
}

// Retention removes segments and the log rolls during the copy. The copy completes without gaps, and no removed record
// reappears.
func TestRetentionDuringTheCopy(t *testing.T) {
	p, a, b := hosts(t)
	a.segment = 8 << 10
	id := partition(a, b)
	fill(t, a, id, "old", 60, 1000)
	l, err := a.store.Log(id)
	must.OK(t, err)
	a.retention.Store(int64(time.Hour))
	l.SetRetention(time.Hour) // the records' timestamps are in 1970
	var passes atomic.Int64
	var failed atomic.Value
	b.beforeEach(func(effect string) error {
		if effect != "copying" && effect != "preparing" || passes.Add(1) > 3 {
			return nil
		}
		_, err := l.Append(t.Context(), recent(30))
		if err := errors.Join(err, a.store.EnforceRetention()); err != nil {
			failed.Store(err)
		}
		return nil
	})
	p.setTarget(id, "b")
	moved(t, p, id, "b")
	if err, _ := failed.Load().(error); err != nil {
		t.Fatal(err)
	}
	checkHolds(t, b, id, nil)
	lb, err := b.store.Log(id)
	must.OK(t, err)
	if lb.LogStart() == 0 || lb.LogStart() != l.LogStart() || lb.HWM() != l.HWM() || passes.Load() < 2 {
		t.Errorf("[%d, %d) at b, [%d, %d) at a when it was frozen, %d passes",
			lb.LogStart(), lb.HWM(), l.LogStart(), l.HWM(), passes.Load())
	}
	if got, err := b.read(id); err != nil || len(got) != int(lb.HWM()-lb.LogStart()) {
		t.Errorf("%d records of [%d, %d) can be read: %v", len(got), lb.LogStart(), lb.HWM(), err)
	}
}

func recent(n int) []store.Record {
	out := records("recent-"+strings.Repeat("x", 1000), n)
	for i := range out {
		out[i].Time = time.Now().UnixMilli()
	}
	return out
}

// lateDelete is a store whose first Delete blocks until it is released.
type lateDelete struct {
	store.PartitionStore
	asked, release chan struct{}
	once           sync.Once
}

func (s *lateDelete) Delete(p cluster.PartitionID, place store.Place, id store.Identity) error {
	s.once.Do(func() { close(s.asked); <-s.release })
	return s.PartitionStore.Delete(p, place, id)
}

// I9: the source reads that it may delete its copy, but the partition moves back before the deletion runs. The delayed
// deletion must not hit the new copy, and the old copy must still be reclaimed.
func TestDelayedDeletion(t *testing.T) {
	for _, arrived := range []bool{false, true} {
		p, a, b, id := pair(t)
		want := fill(t, a, id, "r", 30, 100)
		release := a.keepCopies()
		p.setTarget(id, "b")
		moved(t, p, id, "b")
		eventually.Holds(t, "closed at a", func() bool { return len(a.source.Ended()) == 1 })
		late := &lateDelete{PartitionStore: a.store, asked: make(chan struct{}), release: make(chan struct{})}
		done := make(chan error, 1)
		marker := a.source.Ended()[0]
		go func() { _, _, err := a.reclaimer(late).Step(t.Context(), marker); done <- err }()
		<-late.asked
		want = append(want, fill(t, b, id, "at-b", 10, 100)...)
		if !arrived {
			// Stop when the old copy is quarantined but the new one is not yet installed.
			p.cut(func(n cluster.NodeID, method string, after bool) bool { return method == "GrantHandoff" && !after })
		}
		p.setTarget(id, "a")
		if arrived {
			moved(t, p, id, "a")
		} else {
			staged(t, a, id)
		}
		close(late.release)
		<-done // an error is fine too, because the step is retried
		p.setFault(nil)
		moved(t, p, id, "a")
		exactly(t, a, id, want)
		release()
		eventually.Holds(t, "only the new copy is left at home", a.onlyServes)
		if err := a.append(id, "still open"); err != nil {
			t.Error(err)
		}
	}
}
