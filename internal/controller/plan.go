package controller

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/planner"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// maxProposals bounds the planned moves whose proposals are in flight.
const maxProposals = 64

// memberTick is the interval between rounds while a learner is joining.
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
	c.live.RoundStarted(c.now())
	next, err := c.confirmed(ctx)
	c.live.ExpectRound(c.now().Add(next))
	return next, err
}

// readMembers returns the state without topics and partitions.
func (c *Controller) readMembers() (w snapshot.State) {
	c.machine.Read(func(r fsm.Reader) {
		w = snapshot.State{
			Revision: r.Revision(), Nodes: r.Nodes(), Settings: r.Settings(), Controllers: r.Controllers(),
		}
	})
	return w
}

// reconcile is the body of Round. The caller holds the leader lock and has confirmed leadership.
func (c *Controller) confirmed(ctx context.Context) (time.Duration, error) {
	w, now := c.readMembers(), c.now()
	c.live.Sync(w.Nodes, now)
	if err := c.expireNodes(ctx, w, now); err != nil {
		return c.cfg.SlowTick, err
	}
	if err := c.noteOlderCopies(ctx); err != nil {
		return c.cfg.SlowTick, err
	}
	if err := c.begin(ctx, w); err != nil {
		return c.cfg.SlowTick, err
	}
	busy, err := c.converge(ctx, w)
	if err != nil {
		return c.cfg.SlowTick, err
	}
	if !c.live.WarmingUp(w.Nodes, now) {
		if err := c.plan(ctx, w, now); err != nil {
			return c.cfg.SlowTick, err
		}
	}
	if err := c.departures(ctx, w.Nodes); err != nil {
		return c.cfg.SlowTick, err
	}
	next := c.due(w, now)
	if busy {
		next = min(next, memberTick)
	}
	return next, nil
}

// expireNodes declares nodes dead that have missed their heartbeat deadline.
func (c *Controller) expireNodes(ctx context.Context, w snapshot.State, now time.Time) error {
	var failed error
	for _, v := range c.live.Expire(w.Nodes, now) {
		r, err := c.Propose(ctx, fsm.Command(v))
		switch reason := cluster.ReasonOf(err); {
		case reason == cluster.ReasonNoLeader || reason == cluster.ReasonLimit:
			c.live.CancelExpiry(v) // definitely never applied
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
func (c *Controller) due(w snapshot.State, now time.Time) time.Duration {
	deadlines := append(c.live.Deadlines(w.Nodes, w.Settings.RebalanceDelay), c.plans.backoffUntil())
	plan := c.plans.result()
	if plan.Deferred > 0 {
		deadlines = append(deadlines, nextMinute(now))
	}
	if plan.Cooling+len(plan.Separable) > 0 && len(c.board.cools) > 0 {
		deadlines = append(deadlines, c.board.cools[0].until)
	}
	next := c.cfg.SlowTick
	for _, t := range deadlines {
		if t.After(now) {
			next = min(next, t.Sub(now))
		}
	}
	return next
}

// plan runs the planner and proposes its moves without waiting for the results. Later rounds treat the proposals in
// flight as applied.
func (c *Controller) plan(ctx context.Context, w snapshot.State, now time.Time) error {
	if err := c.follow(w, now); err != nil {
		return err
	}
	if c.plans.backoffUntil().After(now) {
		return nil
	}
	unavailable := c.unavailableNodes(w, now)
	p := c.board.planner.Plan(limitsFor(w, unavailable, now))
	// Partitions that are unconfirmed after a restore have no owner in the view. The status reports them separately.
	p.Blocked = slices.DeleteFunc(p.Blocked, func(b planner.Blocked) bool { return b.Owner == "" })
	c.plans.setResult(snapshot.Plan{Result: p, Unavailable: unavailable})
	moves := p.Moves[:min(len(p.Moves), c.plans.freeSlots())]
	if len(moves) == 0 || c.full() != nil {
		return nil
	}
	if err := faults.Hit(event(faults.LeaderPlanned, moves[0].Partition, 0)); err != nil {
		return err
	}
	for i := range moves {
		c.plans.beginProposal(&moves[i])
		c.start(ctx, func(ctx context.Context) { c.proposeMove(ctx, &moves[i]) })
	}
	return nil
}

// startProposal runs a proposal concurrently with the rounds.
func (c *Controller) start(ctx context.Context, propose func(context.Context)) {
	if c.cfg.Start != nil {
		c.cfg.Start(propose)
		return
	}
	c.proposals.Go(func() { propose(ctx) })
}

// proposeMove proposes one planned move. A failure or refusal does not affect the other proposals in flight.
func (c *Controller) proposeMove(ctx context.Context, m *planner.Move) {
	err := c.setTarget(ctx, m)
	c.plans.endProposal(m, err, c.now())
	switch {
	case err == nil || ctx.Err() != nil:
	case cluster.ReasonOf(err) == cluster.ReasonNoLeader:
		c.log.Debug("target not set: not the leader", zap.Error(err))
	default:
		c.log.Warn("cannot set the target; will replan", zap.Error(err))
	}
	// A refill window ends with a round, which is soon enough unless maxProposals held moves back.
	if err != nil || c.refillEnd.Load() == nil || len(c.plans.result().Moves) >= maxProposals {
		c.wake()
	}
}

func (c *Controller) setTarget(ctx context.Context, m *planner.Move) error {
	var name string
	var a cluster.Assignment
	c.machine.Read(func(r fsm.Reader) {
		name = r.PartitionName(m.Partition)
		a, _ = r.Assignment(m.Partition)
	})
	cmd, ok := moveCommand(a, m)
	if !ok {
		return nil
	}
	r, err := c.Propose(ctx, cmd)
	if err != nil {
		return err
	}
	fields := []zap.Field{
		zap.String("partition", name), zap.String("owner", string(m.From)),
		zap.String("target", string(m.To)), zap.String("old_target", string(m.OldTarget)),
		zap.String("reason", m.Reason),
	}
	if r.Err != nil {
		c.log.Info("target refused; will replan", append(fields, zap.Error(r.Err))...)
		return nil
	}
	move := cluster.MoveID(r.Value)
	c.log.Debug("target set",
		append(fields, zap.Uint64("move_id", uint64(move)), zap.Uint64("revision", uint64(r.Revision)))...)
	return faults.Hit(event(faults.LeaderProposed, m.Partition, move))
}

// moveCommand returns the command for a planned move, conditional on the assignment that the planner saw. a is the
// current assignment, which supplies the move ID for a cancellation.
func moveCommand(a cluster.Assignment, m *planner.Move) (*storagev1.Command, bool) {
	ref := partitionRef(m.Partition)
	if m.Cancel() {
		if a.Epoch != m.Epoch || !a.Moving() {
			return nil, false
		}
		return fsm.Command(&storagev1.CancelMove{
			Partition: ref, MoveId: uint64(a.MoveID), Reason: m.Reason,
		}), true
	}
	return fsm.Command(&storagev1.SetTarget{
		Partition: ref, ExpectOwner: string(m.From), ExpectTarget: string(m.OldTarget), ExpectEpoch: uint64(m.Epoch),
		Target: string(m.To), Reason: m.Reason,
	}), true
}

func partitionRef(p cluster.PartitionID) *storagev1.PartitionRef {
	return &storagev1.PartitionRef{TopicId: uint64(p.Topic), Index: p.Index}
}

func event(point string, p cluster.PartitionID, move cluster.MoveID) faults.Event {
	return faults.Event{Point: point, TopicID: uint64(p.Topic), Index: p.Index, MoveID: uint64(move)}
}

// unavailableNodes counts the nodes that are dead or silent.
func (c *Controller) unavailableNodes(w snapshot.State, now time.Time) (count int) {
	live := c.live.Snapshot(w.Nodes, nil, now)
	for _, n := range w.Nodes {
		if n.Status != cluster.NodeAlive || live.Silent(n.ID) {
			count++
		}
	}
	return count
}

// limitsFor returns the planner's limits. Rebalancing is suspended while many nodes are unavailable, because that is
// usually a short network failure.
func limitsFor(w snapshot.State, unavailable int, now time.Time) planner.Limits {
	limits := planner.LimitsOf(w.Settings)
	limits.HoldRebalancing = unavailable*100 > int(w.Settings.MaxAwayPercent)*len(w.Nodes)
	limits.WindowClosed = windowAt(w.Settings, now).Closed()
	return limits
}
