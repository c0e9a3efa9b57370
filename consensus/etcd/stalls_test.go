package etcd_test

import (
	"errors"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestStalledLeaderHandsOverToTheHealthyController(t *testing.T) {
	c, ctx := newCluster(t, sharedEtcd(t), 3, 1000), consensustest.Context(t)
	old := consensustest.Leader(t, c)
	release := c.Machine(old).Hold()
	defer release()
	defer c.Machine((old + 1) % 3).Hold()()
	_, _, err := c.Backend(old).Propose(ctx, []byte("in flight"))
	must.OK(t, ctx.Err())
	if !errors.Is(err, consensus.ErrOutcomeUnknown) && !errors.Is(err, consensus.ErrNotLeader) {
		t.Fatalf("the proposal in flight ends with %v", err)
	}
	consensustest.Eventually(t, "the healthy controller commits", func() bool {
		_, _, err := c.Backend((old+2)%3).Propose(ctx, []byte("later"))
		return err == nil
	})
	leader := c.Backend((old + 2) % 3)
	consensustest.Eventually(t, "the leader refuses the stalled controller as its successor", func() bool {
		m := leader.Status().Members[old]
		return m.Stalled && errors.Is(leader.TransferLeadership(ctx, m.ID), consensus.ErrNotReady)
	})
	release()
	must.OK(t, c.Backend(old).Barrier(ctx))
	consensustest.Eventually(t, "the stall ends", func() bool { return !leader.Status().Members[old].Stalled })
}
