package leader

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Targets whose proposals are in flight hold their slots, and later rounds do not plan them again. After a proposal
// times out they are replanned, and the compare-and-swap prevents setting one twice.
func TestI8ProposedTargetsCountAsDone(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		l.pass(10 * time.Second)
		l.topic("t", 40)
		l.settings(func(s *cluster.Settings) { s.MaxInFlightMoves, s.MaxMovesPerNode = 12, 12 })
		l.join("b")
		l.pass(4 * time.Second)
		l.g.Hold()
		l.pass(8 * time.Second)
		if n := l.g.Held(); n != 12 {
			t.Fatalf("%d targets are proposed, want those of the free slots, 12", n)
		}
		l.pass(10 * time.Second) // proposals time out
		if n := l.g.Held(); n <= 12 {
			t.Fatalf("%d targets were proposed; those with an unknown outcome are planned again", n)
		}
		l.g.Release()
		synctest.Wait()
		ids := map[cluster.MoveID]bool{}
		for _, a := range l.moving() {
			ids[a.MoveID] = true
		}
		if len(ids) != 12 || len(l.moving()) != 12 {
			t.Fatalf("%d moves in flight, want 12", len(l.moving()))
		}
	})
}

// If a leader's proposals are lost, its successor replans from the state.
func TestI8LostProposalsArePlannedAgain(t *testing.T) {
	inLab(t, 2, func(l *lab) {
		l.join("a")
		l.pass(10 * time.Second)
		l.topic("t", 10)
		l.join("b")
		l.pass(4 * time.Second)
		l.g.Hold()
		l.pass(3 * time.Second)
		if l.g.Held() == 0 {
			t.Fatal("nothing was proposed")
		}
		l.g.Lead(2)
		l.g.Release()
		l.pass(15 * time.Second)
		l.wantMoves(4, "under the next leader")
		l.g.Lead(1)
		l.pass(15 * time.Second)
		l.flipAll()
		l.pass(5 * time.Second)
		l.wantMoves(1, "are left under the first leader")
	})
}

// Partitions moved by a cancelled drain do not move back until move_cooldown has passed. Another drain ignores the
// cooldown.
func TestNoPingPongWithinTheCooldown(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.pass(10 * time.Second)
		l.topic("t", 8)
		drain := func(id cluster.NodeID) {
			t.Helper()
			l.g.OK(l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: string(id)}))
			for range 4 {
				synctest.Wait()
				l.flipAll()
			}
			l.g.OK(l.leader().Nodes.CancelDecommission(l.ctx, &planev1.CancelDecommissionRequest{Id: string(id)}))
		}
		// After the drain b owns all eight partitions. Four were there already and have no cooldown.
		drain("a")
		l.pass(time.Minute)
		moved := map[cluster.PartitionID]bool{}
		for _, a := range l.state().Assignments {
			moved[a.Partition] = !a.MovedAt.IsZero()
		}
		for _, a := range l.moving() {
			if moved[a.Partition] {
				t.Fatalf("%v goes back to a within the cool-down", a.Partition)
			}
			l.flip(a, true)
		}
		synctest.Wait()
		drain("a")
		drain("b")
		l.pass(time.Minute)
		l.wantMoves(0, "though all partitions moved a moment ago")
		if s := l.status(); !slices.ContainsFunc(s.Reasons, func(r string) bool {
			return strings.Contains(r, "move_cooldown=2m0s")
		}) {
			t.Fatalf("status says nothing of the cool-down: %q", s.Reasons)
		}
		l.pass(70 * time.Second)
		l.wantMoves(4, "after the cool-down")
	})
}

// While more than max_away_percent of the nodes are dead or silent, rebalancing stops, drains continue, and the status
// reports it.
func TestRebalancingStopsWhileManyNodesAreDown(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c", "d")
		l.pass(10 * time.Second)
		l.topic("t", 8)
		for _, id := range []cluster.NodeID{"c", "d"} {
			l.agent(id, func(a *agent) { a.silent = true })
		}
		l.settings(func(s *cluster.Settings) { s.MaxAwayPercent = 35 })
		l.pass(40 * time.Second)
		l.join("e")
		l.pass(20 * time.Second) // two of five
		l.wantMoves(0, "for balance with two of five nodes dead")
		if s := l.status(); !slices.ContainsFunc(s.Reasons, func(r string) bool {
			return strings.Contains(r,
				"rebalancing is suspended: 2 of 5 nodes are dead or silent (max_away_percent=35)")
		}) {
			t.Fatalf("status says nothing of the hold: %q", s.Reasons)
		}
		l.settings(func(s *cluster.Settings) { s.MaxAwayPercent = 40 })
		l.wantMoves(1, "with two of five away, which is 40 percent")
		l.flip(l.moving()[0], true)
		l.settings(func(s *cluster.Settings) { s.MaxAwayPercent = 35 })
		l.g.OK(l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: "a"}))
		l.pass(time.Second)
		if n := len(l.moving()); n != l.state().Holdings["a"].Owned || n == 0 {
			t.Fatalf("%d moves, want those of the drain, %d", n, l.state().Holdings["a"].Owned)
		}
	})
}

// The planner charges flipped moves to the destination's disk before its heartbeats show them.
func TestFlippedBytesCountBeforeTheyAreReported(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.agent("b", func(a *agent) { a.report.DiskTotalBytes, a.report.DiskFreeBytes = 100, 25 })
		l.pass(10 * time.Second)
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		topic := l.topic("t", 20)
		mine := map[cluster.NodeID][]*planev1.PartitionSize{}
		for _, a := range l.state().Assignments {
			mine[a.Owner] = append(mine[a.Owner], &planev1.PartitionSize{
				Partition: wire.PartitionToProto(a.Partition), Bytes: 10,
			})
		}
		l.agent("a", func(a *agent) { a.report.Sizes = mine["a"] })
		l.pass(5 * time.Second)
		if len(mine["a"]) != 10 || topic.Partitions != 20 {
			t.Fatalf("a owns %d", len(mine["a"]))
		}
		l.g.OK(l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: "a"}))
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = false })
		free, moves := uint64(25), 0
		for range 8 {
			synctest.Wait()
			for _, a := range l.moving() {
				l.flip(a, true)
				moves, free = moves+1, free-10
			}
			if moves == 1 {
				l.pass(2 * time.Second) // the next report was already in flight at the flip
				l.agent("b", func(a *agent) { a.report.DiskFreeBytes = free })
				l.pass(10 * time.Second)
			}
			if moves > 1 {
				t.Fatalf("%d partitions of 10%% each went to a disk that was 75%% full", moves)
			}
		}
		if moves != 1 {
			t.Fatalf("%d moves, want the one that fits", moves)
		}
	})
}
