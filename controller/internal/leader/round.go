package leader

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/controller/internal/drain"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// memberTick is the interval between rounds while a learner is joining, or the leader has to hand over.
const memberTick = 500 * time.Millisecond

// Round runs one iteration of the leader loop: it declares silent nodes dead, reconciles the membership, plans moves
// and removes drained nodes. It returns the longest time to wait for the next round. An error ends the round early; the
// next one starts again from the state. It is exported for the simulation, which does not use Run.
func (c *Controller) Round(ctx context.Context) (time.Duration, error) {
	done, err := c.lead(ctx)
	if err != nil {
		return c.cfg.SlowTick, err
	}
	defer done()
	// Invariant I10: a round decides on the heartbeats of this term. A proposal that is delayed until this controller
	// leads again must fail, because another leader may have renewed leases in between.
	ctx = consensus.InTerm(ctx, c.live.Term())
	c.live.RoundStarted(c.now())
	next, err := c.reconcile(ctx)
	c.live.ExpectRound(c.now().Add(next))
	return next, err
}

// reconcile is the body of Round. The caller holds the leader lock and has confirmed leadership.
func (c *Controller) reconcile(ctx context.Context) (time.Duration, error) {
	w, now := c.readMembers(), c.now()
	c.live.Sync(w.Nodes, now)
	if err := c.recordGenerations(ctx, w.Nodes, now); err != nil {
		return c.cfg.SlowTick, err
	}
	if err := c.expireNodes(ctx, w, now); err != nil {
		return c.cfg.SlowTick, err
	}
	if err := c.recordRollbacks(ctx); err != nil {
		return c.cfg.SlowTick, err
	}
	if err := c.Upgrade.initFeatureLevel(ctx, w); err != nil {
		return c.cfg.SlowTick, err
	}
	busy, err := c.Membership.reconcileMembers(ctx, w)
	if err != nil {
		return c.cfg.SlowTick, err
	}
	successor, leaving := drain.Successor(c.backend.Status(), w.Nodes)
	if successor != 0 && c.handOver(ctx, successor) {
		return memberTick, nil
	}
	if err := c.placeUncreatedLogs(ctx, w.Nodes); err != nil {
		return c.cfg.SlowTick, err
	}
	if !c.live.WarmingUp(w.Nodes, now) {
		if err := c.plan(ctx, w, now); err != nil {
			return c.cfg.SlowTick, err
		}
	}
	if err := c.removeDrainedNodes(ctx, w.Nodes); err != nil {
		return c.cfg.SlowTick, err
	}
	next := c.untilNextDeadline(w, now)
	if busy || leaving {
		next = min(next, memberTick)
	}
	return next, nil
}

// expireNodes declares nodes dead that have missed their heartbeat deadline.
func (c *Controller) expireNodes(ctx context.Context, w snapshot.State, now time.Time) error {
	var failed error
	for _, verdict := range c.live.Expire(w.Nodes, now) {
		v := verdict.Command
		r, err := c.Propose(ctx, fsm.Command(v))
		switch reason := cluster.ReasonOf(err); {
		case reason == cluster.ReasonNoLeader || reason == cluster.ReasonLimit:
			c.live.CancelExpiry(verdict) // definitely never applied
			failed = err
		case err != nil:
			failed = err // invariant I10: it may still be applied, so the death stays pending
		case r.Err != nil:
			c.log.Info("node not declared dead: its state has changed", zap.String("node", v.GetNodeId()),
				zap.Error(r.Err))
		default:
			c.log.Warn("node declared dead", zap.String("node", v.GetNodeId()),
				zap.Uint64("incarnation", v.GetIncarnation()), zap.Duration("silence", c.cfg.DeadAfter),
				zap.Uint64("revision", uint64(r.Revision)))
			c.wake()
		}
	}
	return failed
}

// untilNextDeadline returns the time until the next deadline that requires a round.
func (c *Controller) untilNextDeadline(w snapshot.State, now time.Time) time.Duration {
	deadlines := append(c.live.Deadlines(w.Nodes, w.Settings.RebalanceDelay), c.plans.backoffUntil())
	plan := c.plans.result()
	if plan.Deferred > 0 {
		deadlines = append(deadlines, nextMinute(now))
	}
	if plan.Cooling+len(plan.Separable) > 0 && len(c.planning.board.cools) > 0 {
		deadlines = append(deadlines, c.planning.board.cools[0].until)
	}
	next := c.cfg.SlowTick
	for _, t := range deadlines {
		if t.After(now) {
			next = min(next, t.Sub(now))
		}
	}
	return next
}

// handOver transfers the leadership away from an evacuated host, and reports whether it has.
func (c *Controller) handOver(ctx context.Context, successor consensus.ID) bool {
	_, err := c.Membership.transfer(ctx, successor)
	if err != nil {
		c.log.Warn("cannot hand over the leadership of an evacuated host; will retry", zap.Error(err))
	}
	return err == nil
}

// removeDrainedNodes removes the draining nodes that have no blockers left.
func (c *Controller) removeDrainedNodes(ctx context.Context, nodes []cluster.Node) error {
	if !slices.ContainsFunc(nodes, cluster.Node.Decommissioning) {
		return nil
	}
	w := c.readSummary() // read again: this round may have changed the state
	snap := c.snapshot(w)
	leaving := slices.DeleteFunc(slices.Clone(w.Nodes), func(n cluster.Node) bool { return !drain.MayLeave(snap, n) })
	for _, n := range leaving {
		if err := c.removeDrainedNode(ctx, w, n); err != nil {
			return err
		}
	}
	return nil
}

// removeDrainedNode removes one empty node. Its colocated controller is removed first, because only the node's record
// links the two.
func (c *Controller) removeDrainedNode(ctx context.Context, w snapshot.State, n cluster.Node) error {
	if n.Voter != "" && c.backend.Status().Keeper == "" {
		if err := c.Membership.removeMember(ctx, w, n.Voter, false); err != nil {
			if cluster.ReasonOf(err) == cluster.ReasonBlocked {
				c.log.Warn("drained node not removed: its controller cannot be removed yet",
					zap.String("node", string(n.ID)), zap.Error(err))
				return nil
			}
			return err
		}
	}
	// The state machine repeats the checks that depend on replicated state.
	r, err := c.Propose(ctx, c.removeNodeCommand(n))
	if err != nil {
		return err
	}
	if r.Err != nil {
		c.log.Info("node removal refused; will retry", zap.String("node", string(n.ID)), zap.Error(r.Err))
		return nil
	}
	c.live.Remove(n.ID)
	c.log.Info("node removed: decommissioned", zap.String("node", string(n.ID)),
		zap.Uint64("revision", uint64(r.Revision)))
	return nil
}

// removeNodeCommand names the old copies that the node leaves behind, if all controllers can record them.
func (c *Controller) removeNodeCommand(n cluster.Node) *storagev1.Command {
	remove := &storagev1.RemoveNode{NodeId: string(n.ID), Incarnation: uint64(n.Incarnation)}
	dirs := c.live.Session(n.ID).Report.GetRetainedCopies()
	for _, dir := range dirs[:min(len(dirs), maxReportedCopies)] {
		remove.RetainedCopies = append(remove.RetainedCopies, clipReported(dir))
	}
	if c.Level() < fsm.LevelOf(fsm.Command(remove)) {
		remove.RetainedCopies = nil
	}
	return fsm.Command(remove)
}
