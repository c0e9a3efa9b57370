package transfer_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var errCrash = errors.New("crash")

// fill appends count records of about size bytes and returns their values.
func fill(t *testing.T, n *node, id cluster.PartitionID, name string, count, size int) []string {
	t.Helper()
	out := make([]string, count)
	for i := range out {
		out[i] = fmt.Sprintf("%s-%d-%s", name, i, strings.Repeat("z", size))
	}
	for i := 0; i < count; i += 10 {
		if err := n.append(id, out[i:min(i+10, count)]...); err != nil {
			t.Fatalf("append to %s at %s: %v", id, n.id, err)
		}
	}
	return out
}

func moved(t *testing.T, p *plane, id cluster.PartitionID, to cluster.NodeID) {
	t.Helper()
	eventually.Holds(t, fmt.Sprintf("%s at %s: %+v", id, to, p.assignment(id)), func() bool {
		return p.settled(id, to)
	})
}

// I5, I7, I8: the destination crashes before each effect of a move in turn, and loses its unsynced data. Afterwards
// exactly one owner serves, no acknowledged record is lost, and the source releases its copy.
func TestDestinationDiesBeforeEveryEffect(t *testing.T) {
	for k := 0; ; k++ {
		var at atomic.Int64
		var where atomic.Value
		died := make(chan struct{}, 1)
		p, a, b := hosts(t)
		b.beforeEach(func(effect string) error {
			if at.Add(1) == int64(k)+1 {
				where.Store(effect)
				died <- struct{}{}
				return errCrash
			}
			return nil
		})
		a.start()
		b.start()
		id := cluster.PartitionID{Topic: p.createTopic("t", "a")}
		eventually.Holds(t, "open", func() bool { return p.assignment(id).Opened })
		want := fill(t, a, id, "r", 150, 1000)
		p.setTarget(id, "b")
		ended := false
		eventually.Holds(t, "death or end", func() bool {
			select {
			case <-died:
				ended = true
				return true
			default:
				return p.settled(id, "b") && len(b.mover.Progress()) == 0
			}
		})
		if !ended {
			t.Logf("%d effects", k)
			if k < 12 {
				t.Fatalf("only %d effects", k)
			}
			return
		}
		b.beforeEach(func(string) error { return nil })
		b.restart()
		moved(t, p, id, "b")
		checkHolds(t, b, id, want)
		if err := b.append(id, "later"); err != nil {
			t.Fatalf("after a death before %v: %v", where.Load(), err)
		}
		eventually.Holds(t, "the source lets go", func() bool { return a.closed() && len(a.source.Marked()) == 0 })
		a.kill()
		b.kill()
	}
}

// I7: the source crashes just before or just after its grant commits. It stays frozen until it has registered and read
// the move, and then the move completes.
func TestSourceDiesAroundTheFreeze(t *testing.T) {
	for _, after := range []bool{false, true} {
		p, a, b, id := pair(t)
		want := fill(t, a, id, "r", 50, 1000)
		struck := make(chan struct{})
		var once atomic.Bool
		p.setFault(func(n cluster.NodeID, method string, aft bool) error {
			if n == "a" && method == "GrantHandoff" && aft == after && once.CompareAndSwap(false, true) {
				close(struck)
				return errUnreachable
			}
			return nil
		})
		p.setTarget(id, "b")
		<-struck
		a.kill()
		a.boot()
		if err := a.append(id, "unfenced"); err == nil {
			t.Fatal("the source accepted an append before it had registered")
		}
		a.register()
		moved(t, p, id, "b")
		checkHolds(t, b, id, want)
	}
}

// I8: the flip's request or response is lost several times. The destination retries with the same token, and both
// copies are retained until it has an answer.
func TestAmbiguousFlip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, after := range []bool{false, true} {
			p, a, b, id := expiringPair(t)
			want := fill(t, a, id, "r", 50, 100)
			var lost atomic.Int64
			p.cut(func(n cluster.NodeID, method string, aft bool) bool {
				return n == "b" && method == "CompleteMove" && aft == after && lost.Add(1) <= 3
			})
			p.setTarget(id, "b")
			moved(t, p, id, "b")
			checkHolds(t, b, id, want)
			if lost.Load() < 4 {
				t.Errorf("%d calls of CompleteMove, want the lost ones and one more", lost.Load())
			}
		}
	})
}

// I8: the flip times out while a read still shows the move as current. The destination must not roll back, because the
// request may be applied later. Here that happens while the destination is down.
func TestDelayedFlipIsApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b, id := expiringPair(t)
		want := fill(t, a, id, "r", 50, 100)
		var hold atomic.Bool
		hold.Store(true)
		asked := make(chan struct{}, 100)
		p.cut(func(n cluster.NodeID, method string, after bool) bool {
			if n == "b" && hold.Load() && !after && method != "ReadMove" {
				asked <- struct{}{}
				return true
			}
			return n == "a" && method == "RevokeHandoff" && hold.Load() // I6: the source stays frozen meanwhile
		})
		m := p.setTarget(id, "b")
		<-asked
		<-asked
		b.kill()
		if err := a.append(id, "during"); err == nil {
			t.Fatal("the source accepts while the flip may come")
		}
		// Apply the delayed request now.
		saved, err := b.journal.Load("move/")
		if err != nil || len(saved) != 1 {
			t.Fatalf("journal: %d entries, %v", len(saved), err)
		}
		a2 := p.assignment(id)
		for _, v := range saved {
			st, err := move.Decode(v)
			must.OK(t, err)
			p.must(&storagev1.CompleteMove{
				Partition: ref(id), MoveId: uint64(m), Handoff: uint32(a2.Handoff), Nonce: st.Nonce[:],
			})
		}
		hold.Store(false)
		b.start()
		moved(t, p, id, "b")
		checkHolds(t, b, id, want)
		eventually.Holds(t, "a closed", a.closed)
	})
}

// I6: the destination goes silent after the install, so the handoff is revoked and the source accepts writes again. The
// late flip is refused and rolled back, and the next attempt measures the staged copy from disk.
func TestLateFlipIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b, id := expiringPair(t)
		want := fill(t, a, id, "r", 100, 1000)
		var hold atomic.Bool
		hold.Store(true)
		p.cut(func(n cluster.NodeID, method string, after bool) bool {
			return n == "b" && method == "CompleteMove" && !after && hold.Load()
		})
		move := p.setTarget(id, "b")
		eventually.Holds(t, "frozen", func() bool { return a.store.Frozen(id) != nil })
		eventually.Holds(t, "thawed after the TTL", func() bool { return a.append(id, "between") == nil })
		if g := p.assignment(id); g.Granted || g.Owner != "a" {
			t.Fatalf("accepted while a grant is live: %+v", g)
		}
		want = append(want, "between")
		hold.Store(false)
		moved(t, p, id, "b")
		checkHolds(t, b, id, want)
		if o, ok := p.outcome(id, move); ok && o.Handoff < 2 {
			t.Errorf("flipped with handoff %d, want a later one", o.Handoff)
		}
	})
}

func TestLateGrantDoesNotFreezeACopyThatHasReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		id := partition(a, b)
		want := fill(t, a, id, "r", 10, 100)
		defer a.keepCopies()() // the first move's marker goes with the old copy
		var delayed atomic.Bool
		release := make(chan struct{})
		p.setFault(func(n cluster.NodeID, method string, after bool) error {
			if n == "a" && method == "GrantHandoff" && after && !delayed.Swap(true) {
				<-release
			}
			return nil
		})
		first := p.setTarget(id, "b")
		eventually.Holds(t, "granted", delayed.Load)
		p.cancel(id, first)
		p.setTarget(id, "b")
		eventually.Holds(t, "served by b", func() bool { return b.append(id, "away") == nil })
		p.setTarget(id, "a")
		eventually.Holds(t, "served by a", func() bool { return a.append(id, "back") == nil })
		close(release)
		synctest.Wait()
		if token := a.store.Frozen(id); token != nil {
			t.Fatalf("the returned copy is frozen for %+v", *token)
		}
		checkHolds(t, a, id, append(want, "away", "back"))
	})
}

// The leader cannot retarget a move that has a live grant, so the source must not wait for the destination to retry.
func TestGrantWithALostAnswerIsRevokedWithoutTheDestination(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		id := partition(a, b)
		want := fill(t, a, id, "r", 10, 100)
		var delayed atomic.Bool
		release := make(chan struct{})
		p.setFault(func(n cluster.NodeID, method string, after bool) error {
			if n == "a" && method == "GrantHandoff" && after && !delayed.Swap(true) {
				<-release
				return errUnreachable
			}
			return nil
		})
		p.setTarget(id, "b")
		eventually.Holds(t, "granted", delayed.Load)
		b.kill()
		close(release)
		eventually.Holds(t, "revoked", func() bool { return !p.assignment(id).Granted })
		synctest.Wait()
		must.OK(t, a.append(id, "after"))
		b.start()
		moved(t, p, id, "b")
		checkHolds(t, b, id, append(want, "after"))
	})
}

// Each attempt reads the tail again, which looks like progress, and fails before it asks for the handoff.
func TestFreezeEndsWhileTheDestinationCannotWriteTheTail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlane(t)
		a, b := newNode(t, p, "a"), newNode(t, p, "b")
		b.settings.HandoffTTL = 10 * time.Second // the default, which is longer than the pause between attempts
		var granted, broken atomic.Bool
		b.onDisk(func(op errorfs.Op) error {
			if broken.Load() && (op.Kind == errorfs.OpFileWrite || op.Kind == errorfs.OpFileWriteAt) {
				return syscall.EIO
			}
			return nil
		})
		id := partition(a, b)
		want := fill(t, a, id, "r", 10, 100)
		p.setFault(func(n cluster.NodeID, method string, after bool) error {
			if n != "a" || method != "GrantHandoff" || granted.Swap(true) {
				return nil
			}
			broken.Store(true)
			return a.append(id, "tail")
		})
		p.setTarget(id, "b")
		eventually.Holds(t, "frozen", func() bool { return a.store.Frozen(id) != nil })
		eventually.Holds(t, "thawed", func() bool { return a.store.Frozen(id) == nil })
		must.OK(t, a.append(id, "after"))
		broken.Store(false)
		moved(t, p, id, "b")
		checkHolds(t, b, id, append(want, "tail", "after"))
	})
}

// I6: without a control plane the source stays frozen, even long after the TTL.
func TestI6NoThawWithoutControlPlane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b, id := expiringPair(t)
		fill(t, a, id, "r", 10, 100)
		var down atomic.Bool
		var asked atomic.Int64
		p.setFault(func(n cluster.NodeID, method string, after bool) error {
			if n == "b" && method == "CompleteMove" && !after {
				down.Store(true)
			}
			if down.Load() {
				if n == "a" && method == "RevokeHandoff" && !after {
					asked.Add(1)
				}
				return errUnreachable
			}
			return nil
		})
		p.setTarget(id, "b")
		eventually.Holds(t, "several revocations without an answer", func() bool { return asked.Load() > 5 })
		if err := a.append(id, "x"); cluster.ReasonOf(err) != cluster.ReasonFrozen {
			t.Fatalf("append while the flip's outcome is unknown: %v, want FROZEN", err)
		}
		if _, err := a.read(id); err != nil {
			t.Errorf("reads stop in a freeze: %v", err)
		}
		p.setFault(nil)
		moved(t, p, id, "b")
		_ = b
	})
}

// A manual flip is refused without a grant, and with a guessed nonce.
func TestFlipByHand(t *testing.T) {
	p, a, _, id := pair(t)
	p.cut(func(_ cluster.NodeID, method string, _ bool) bool {
		return method == "CompleteMove" || method == "RevokeHandoff"
	})
	byHand := func(move cluster.MoveID, h uint32) *cluster.Error {
		return p.apply(&storagev1.CompleteMove{
			Partition: ref(id), MoveId: uint64(move), Handoff: h, Nonce: make([]byte, 16),
		}).Err
	}
	a.kill()
	move := p.setTarget(id, "b")
	if err := byHand(move, 1); cluster.ReasonOf(err) != cluster.ReasonHandoffRevoked {
		t.Errorf("a flip by hand: %v", err)
	}
	a.start()
	eventually.Holds(t, "granted", func() bool { return p.assignment(id).Granted })
	if err := byHand(move, 1); cluster.ReasonOf(err) != cluster.ReasonHandoffRevoked {
		t.Errorf("a flip by hand: %v", err)
	}
	p.setFault(nil)
	moved(t, p, id, "b")
}

// A move to the same target is started and cancelled repeatedly, at different points of the copy.
func TestSameTargetAgain(t *testing.T) {
	p, a, b, id := pair(t)
	want := fill(t, a, id, "r", 100, 1000)
	var moves []cluster.MoveID
	for i := range 6 {
		move := p.setTarget(id, "b")
		moves = append(moves, move)
		var calls atomic.Int64
		eventually.Holds(t, "some way into the copy", func() bool {
			return calls.Add(1) > int64(i)
		})
		if p.assignment(id).MoveID != move {
			break // the move has already finished
		}
		p.cancel(id, move)
		if p.assignment(id).Owner != "a" {
			break // it flipped before the cancellation
		}
		eventually.Holds(t, "accepts after the cancellation", func() bool {
			return a.append(id, fmt.Sprintf("c-%d", i)) == nil
		})
		want = append(want, fmt.Sprintf("c-%d", i))
	}
	if p.assignment(id).Owner == "a" {
		p.setTarget(id, "b")
	}
	moved(t, p, id, "b")
	checkHolds(t, b, id, want)
	// A cancelled move passes its copy to the next move, which may be cancelled before it runs. An agent's reconciler
	// settles such a copy, and the test's nodes have no reconciler.
	for _, c := range b.copies() {
		if move := cluster.MoveID(c.Identity); c.Place == store.Staged && slices.Contains(moves[1:], move) {
			eventually.Holds(t, "the inherited copy is settled", func() bool {
				return !b.mover.Busy(id) && b.mover.SettleStaged(t.Context(), id, move) == nil
			})
		}
	}
	eventually.Holds(t, "no staging is left", b.onlyServes)
	eventually.Holds(t, "no marker is left", func() bool { return len(a.source.Marked()) == 0 })
}

// A tail that takes longer than the TTL keeps its freeze as long as the destination makes progress.
func TestLongTailKeepsTheFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 500 * time.Millisecond // the tail takes four times as long
		p, a, b := hosts(t)
		a.segment = 4 << 20 // one file, so one stream
		b.settings.HandoffTTL = ttl
		b.settings.LagBytes = 64 << 20
		b.settings.MaxPasses, b.settings.StallPasses = 1, 1
		var frozen atomic.Bool
		a.wrap = func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if frozen.Load() && strings.HasPrefix(r.URL.Path, transfer.BulkPath) {
					w = &slowWriter{ResponseWriter: w, every: ttl / 8}
				}
				h.ServeHTTP(w, r)
				if strings.HasSuffix(r.URL.Path, "/PrepareHandoff") {
					frozen.Store(true)
				}
			})
		}
		id := partition(a, b)
		want := fill(t, a, id, "r", 10, 1000)
		// The first pass sees ten records. Those appended after it are the tail.
		b.before("preparing", sync.OnceValue(func() error {
			want = append(want, fill(t, a, id, "tail", 120, 10000)...)
			return nil
		}))
		m := p.setTarget(id, "b")
		moved(t, p, id, "b")
		checkHolds(t, b, id, want)
		if stats := p.record(m).Stats; stats.Freeze < 2*ttl || stats.Attempts != 1 {
			t.Errorf("frozen for %s in %d attempts, want one freeze far beyond the TTL", stats.Freeze, stats.Attempts)
		}
	})
}

// slowWriter sends small pieces with pauses.
type slowWriter struct {
	http.ResponseWriter
	every time.Duration
}

func (w *slowWriter) Write(b []byte) (int, error) {
	total := 0
	for len(b) > 0 {
		n := min(len(b), 32<<10)
		<-time.After(w.every)
		k, err := w.ResponseWriter.Write(b[:n])
		total += k
		if err != nil {
			return total, err
		}
		b = b[n:]
	}
	return total, nil
}
