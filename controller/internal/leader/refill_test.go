package leader

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// barrierCounter counts the confirmations of leadership, each of which costs a quorum round trip.
type barrierCounter struct {
	consensus.Backend
	barriers atomic.Int64
}

func (b *barrierCounter) LeaderBarrier(ctx context.Context) (uint64, error) {
	b.barriers.Add(1)
	return b.Backend.LeaderBarrier(ctx)
}

func (l *lab) barriers() int64 { return l.leader().backend.(*barrierCounter).barriers.Load() }

// inRefillWindow runs fn during a refill window, with four moves in flight and many waiting.
func inRefillWindow(t *testing.T, fn func(l *lab)) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		l.topic("t", 200)
		l.join("b")
		l.pass(11 * time.Second)
		l.open(l.state().Assignments[0], 0) // any change of the state opens a window
		synctest.Wait()
		fn(l)
	})
}

func TestBacklogIsRefilledWithoutRounds(t *testing.T) {
	inRefillWindow(t, func(l *lab) {
		before := l.barriers()
		for range 50 {
			l.flip(l.moving()[0], true)
			synctest.Wait()
			l.wantMoves(4, "after a flip")
		}
		if n := l.barriers() - before; n != 0 {
			l.t.Errorf("%d rounds for 50 moves, want none", n)
		}
		l.pass(10 * maxRefillWindow)
		if n := l.barriers() - before; n != 1 {
			l.t.Errorf("%d rounds after the window, want one", n)
		}
	})
}

func TestOtherChangesEndARefillWindow(t *testing.T) {
	inRefillWindow(t, func(l *lab) {
		l.settings(func(s *cluster.Settings) { s.MaxMovesPerNode = 6 })
		l.wantMoves(6, "after the limit was raised")
	})
}

func TestReportsOfOpenedLogsWaitForTheRefillWindow(t *testing.T) {
	inRefillWindow(t, func(l *lab) {
		began := time.Now()
		var wg sync.WaitGroup
		defer wg.Wait()
		for _, a := range l.moving() {
			l.flip(a, false)
			req := &planev1.ReportOpenedRequest{
				TopicId: uint64(a.Partition.Topic), Index: a.Partition.Index, NodeId: string(a.Target),
				MoveId: uint64(a.MoveID), Epoch: uint64(l.state().Assignments[a.Partition.Index].OwnerEpoch),
			}
			wg.Go(func() {
				_, err := l.leader().Handoffs.ReportOpened(l.ctx, req)
				if at := time.Since(began); err != nil || at != maxRefillWindow {
					l.t.Errorf("reported after %s of simulated time: %v", at, err)
				}
			})
			l.pass(time.Millisecond)
		}
	})
}
