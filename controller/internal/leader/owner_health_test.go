package leader

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// A follower also answers the read that precedes a deletion, but has no health reports.
func TestI9OnlyTheLeaderVouchesForTheOwnersCopy(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		a := startDrain(l, 6)[0]
		l.flip(a, true)
		l.pass(2 * time.Second)
		req := &planev1.GetAssignmentRequest{
			TopicId: uint64(a.Partition.Topic), Index: a.Partition.Index, MoveId: uint64(a.MoveID),
		}
		for _, c := range l.ctls {
			res, err := c.Handoffs.GetAssignment(l.ctx, req)
			if err != nil || res.GetOwnerDamaged() != (c != l.leader()) {
				t.Errorf("%s doubts the owner's copy: %t, %v", c.cfg.Name, res.GetOwnerDamaged(), err)
			}
		}
	})
}

// An owner that has lost its disk is silent long before it is declared dead.
func TestI9SilentOwnersCopyIsInDoubt(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		a := startDrain(l, 6)[0]
		l.flip(a, true)
		l.pass(2 * time.Second)
		l.agent(a.Target, func(a *agent) { a.silent = true })
		l.pass(l.leader().cfg.LeaseTTL + time.Second)
		for _, move := range []cluster.MoveID{a.MoveID, 1} { // the controllers have no record of the second
			res, err := l.leader().Handoffs.GetAssignment(l.ctx, &planev1.GetAssignmentRequest{
				TopicId: uint64(a.Partition.Topic), Index: a.Partition.Index, MoveId: uint64(move),
			})
			alive := res.GetOwner().GetStatus() == planev1.NodeStatus_NODE_STATUS_ALIVE
			if err != nil || !alive || !res.GetOwnerDamaged() {
				t.Errorf("move %d: %v, %v; want a live owner whose copy is in doubt", move, res, err)
			}
		}
	})
}
