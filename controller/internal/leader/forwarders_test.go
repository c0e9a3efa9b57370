package leader

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestNoMoveTargetsAHostThatForwardsTheOldAddress(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c")
		l.has("a", "redis 7")
		l.pass(time.Minute)
		_, err := l.leader().Topics.CreateTopic(l.ctx,
			&planev1.CreateTopicRequest{Name: "cache", Partitions: 1, Store: "redis"})
		if err != nil {
			t.Fatal(err)
		}
		keeps := func(id cluster.NodeID, forwarding bool) {
			l.agent(id, func(a *agent) {
				if a.report.KeptAddresses = nil; forwarding {
					a.report.KeptAddresses = []*planev1.KeptAddress{
						{Partition: &planev1.Partition{Topic: "cache"}, Forwarding: true},
					}
				}
			})
			l.has(id, "redis 7")
		}
		keeps("b", true)
		keeps("c", true)
		const advice = "b forwards the old addresses of cache/0"
		refusal := l.refused(cluster.ReasonBlocked)(l.leader().Moves.StartMove(l.ctx,
			&planev1.StartMoveRequest{Topic: "cache", To: "b"}))
		if !strings.Contains(refusal.Error(), advice) || len(l.member("b").GetKeptAddresses()) != 1 {
			t.Errorf("got %v, and the member is %v", refusal, l.member("b"))
		}
		l.refused(cluster.ReasonBlocked)(l.leader().Moves.PlanMoves(l.ctx,
			&planev1.PlanMovesRequest{Topic: "cache", To: "b"}))

		if _, err := l.drain("a"); err != nil {
			t.Fatal(err)
		}
		l.pass(time.Minute)
		l.wantMoves(0, "while both other nodes forward")
		explains := func(blocker string) bool {
			return strings.Contains(blocker, advice) && !strings.Contains(blocker, "--remove with the store")
		}
		if blockers := l.blockers("a"); !slices.ContainsFunc(blockers, explains) {
			t.Errorf("the drain is blocked by %q", blockers)
		}

		keeps("c", false)
		l.pass(time.Minute)
		if moves := l.moving(); len(moves) != 1 || moves[0].Target != "c" {
			t.Errorf("got %+v, want a move to c", moves)
		}
	})
}
