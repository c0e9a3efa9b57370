package leader

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/planner"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Only a host knows whether it can take a service: its port or path may be in use, or a program may be missing. If the
// planner's choice fails the preflight checks, a drain therefore asks the planner again without that node.

const (
	// redirectTick is how often the leader looks for blocked moves of drains.
	redirectTick = 2 * time.Second
	// The search for another destination is repeated at intervals that double from minRedirectWait to maxRedirectWait.
	minRedirectWait = 10 * time.Second
	maxRedirectWait = 2 * time.Minute
)

// redirector finds other destinations for the blocked services of draining nodes, and for moves without progress.
type redirector struct {
	*core
	planning  *planning
	preflight *preflight
	// setTarget proposes a planned move.
	setTarget func(context.Context, *planner.Move) error
	detours   detours
}

// redirectSearch schedules the searches for one blocked move.
type redirectSearch struct {
	next time.Time
	wait time.Duration
}

// run redirects blocked moves while this member leads. It returns when ctx ends.
func (rd *redirector) run(ctx context.Context) {
	tick := time.NewTicker(redirectTick)
	defer tick.Stop()
	var searches map[cluster.MoveID]redirectSearch
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		before := searches
		searches = map[cluster.MoveID]redirectSearch{}
		for _, a := range rd.blockedMoves() {
			search := before[a.MoveID]
			if !search.next.After(rd.now()) {
				rd.redirect(ctx, a)
				search.wait = min(max(2*search.wait, minRedirectWait), maxRedirectWait)
				search.next = rd.now().Add(search.wait)
			}
			searches[a.MoveID] = search
		}
	}
}

// blockedMoves returns the drains' moves that may be redirected: moves of services that were blocked before copying
// anything. A move with a copy is left to redirectStalled, because the copy may have taken hours or hold data that
// the source has lost. Returns, and moves that an operator started or must decide about, are omitted too.
func (rd *redirector) blockedMoves() (out []cluster.Assignment) {
	drainsServices := func(n cluster.Node) bool { return n.Draining && len(n.Stores) > 0 }
	if !rd.backend.Status().IsLeader() || !slices.ContainsFunc(fsm.Get(rd.machine, fsm.Reader.Nodes), drainsServices) {
		return nil
	}
	w := rd.readUnsettled()
	for _, a := range w.Assignments {
		owner, _ := w.Node(a.Owner)
		if !owner.Draining || !a.Moving() || a.Origin() == cluster.ByOperator || a.Target == a.Home || a.Failed() ||
			w.Topics[a.Partition.Topic].Store == "" {
			continue
		}
		p, _ := rd.live.Session(a.Target).Progress(a)
		if p.Phase == cluster.PhaseBlocked && p.Done == 0 && p.Passes == 0 && !p.Halted() &&
			p.Remedy.Action != cluster.CancelMove && p.Remedy.Action != cluster.CheckSourceDisk {
			out = append(out, a)
		}
	}
	return out
}

// redirect retargets a move if its destination fails the preflight checks and another one passes them. A blocker that
// the checks do not show would follow the move from node to node.
func (rd *redirector) redirect(ctx context.Context, a cluster.Assignment) {
	ctx, cancel := context.WithTimeout(ctx, forecastTimeout)
	defer cancel()
	w := rd.readFull()
	current := &planev1.PlannedMove{Partition: w.Partition(a.Partition), From: string(a.Owner), To: string(a.Target)}
	if len(rd.preflight.forecastMoves(ctx, []*planev1.PlannedMove{current})) == 0 {
		return
	}
	other := rd.alternative(ctx, w, planner.WhatIf{}, current)
	if other == nil || other.GetWaits() != "" {
		return
	}
	err := rd.setTarget(ctx, &planner.Move{
		Partition: a.Partition, From: a.Owner, To: cluster.NodeID(other.GetTo()), Retarget: true, OldTarget: a.Target,
		Epoch: a.Epoch, Reason: fmt.Sprintf("retarget: %s cannot take it", a.Target),
	})
	if err != nil && ctx.Err() == nil {
		rd.log.Warn("cannot redirect a blocked move; will retry", zap.String("partition", w.Name(a.Partition)),
			zap.Error(err))
	}
}

// alternative returns the planner's best move that passes the preflight checks, in place of one that has failed them.
// It returns nil if there is none.
func (rd *redirector) alternative(
	ctx context.Context, w snapshot.State, what planner.WhatIf, refused *planev1.PlannedMove,
) *planev1.PlannedMove {
	id, now := wire.PartitionFromProto(refused.GetPartition()), rd.now()
	view, limits := rd.planning.view(w, now, false), rd.planning.limits(w, now)
	clearTarget(view, id)
	overrideMaintenance(view, what.Drain)
	for last := refused; ctx.Err() == nil; {
		k := slices.IndexFunc(view.Nodes, func(n planner.Node) bool { return string(n.ID) == last.GetTo() })
		if k < 0 || view.Nodes[k].Unreachable {
			return nil
		}
		// Exclude the destination from the next plan. An unreachable node receives nothing, but keeps what it has.
		view.Nodes[k].Unreachable = true
		plan, err := planner.Foresee(view, limits, what)
		to, waits := plannedDestination(plan, id)
		if err != nil || to == "" {
			return nil
		}
		last = &planev1.PlannedMove{
			Partition: refused.GetPartition(), From: refused.GetFrom(), To: string(to), Waits: waits,
		}
		blockers := rd.preflight.forecastMoves(ctx, []*planev1.PlannedMove{last})
		if len(blockers) == 0 && last.GetForecast().GetUnchecked() == "" {
			return last
		}
	}
	return nil
}

// clearTarget removes a partition's move from a view, so that the planner chooses a destination again.
func clearTarget(view planner.View, id cluster.PartitionID) {
	for i := range view.Partitions {
		if p := &view.Partitions[i]; p.ID == id {
			p.Target, p.Stuck, p.Staged = "", false, 0
		}
	}
}

// plannedDestination returns where a plan moves a partition, and the limit that delays the move, if any.
func plannedDestination(plan planner.Foresight, id cluster.PartitionID) (to cluster.NodeID, waits string) {
	if k := slices.IndexFunc(plan.Moves, func(m planner.Move) bool { return m.Partition == id }); k >= 0 {
		return plan.Moves[k].To, ""
	}
	if k := slices.IndexFunc(plan.Held, func(h planner.Held) bool { return h.Move.Partition == id }); k >= 0 {
		return plan.Held[k].Move.To, plan.Held[k].Why
	}
	return "", ""
}

// forecastDrain runs the preflight checks of a drain's moves, and returns their blockers. It replaces each destination
// that the real drain would replace. The caller must not hold the leader lock.
func (rd *redirector) forecastDrain(
	ctx context.Context, res *planev1.DecommissionResponse, what planner.WhatIf,
) (blockers []string) {
	if len(rd.preflight.forecastMoves(ctx, res.GetMoves())) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, forecastBudget(ctx))
	defer cancel()
	w := rd.readFull()
	for _, m := range res.GetMoves() {
		a, _ := w.Assignment(wire.PartitionFromProto(m.GetPartition()))
		refusals := m.GetForecast().GetBlockers()
		if len(refusals) == 0 || m.GetTo() == string(a.Home) || !slices.Contains(what.Drain, a.Owner) {
			continue
		}
		if other := rd.alternative(ctx, w, what, m); other != nil {
			countInboundMove(res.GetNodes(), m, false)
			note := fmt.Sprintf("%s cannot take it: %s", m.GetTo(), refusals[0])
			m.To, m.Forecast = other.GetTo(), other.GetForecast()
			m.Forecast.Notes = append(m.Forecast.Notes, note)
			countInboundMove(res.GetNodes(), m, true)
		}
	}
	return forecastBlockers(res.GetMoves())
}

// countInboundMove adds a move to the totals of its destination, or takes it out of them.
func countInboundMove(nodes []*planev1.NodeForesight, m *planev1.PlannedMove, add bool) {
	k := slices.IndexFunc(nodes, func(n *planev1.NodeForesight) bool { return n.GetNodeId() == m.GetTo() })
	if k < 0 {
		return
	}
	n, bytes := nodes[k], m.GetBytes()
	if add {
		n.MovesIn, n.OwnedAfter = n.MovesIn+1, n.OwnedAfter+1
		n.BytesAfter, n.DiskUsedAfterBytes = n.BytesAfter+bytes, n.DiskUsedAfterBytes+bytes
		return
	}
	// The plan may have counted less: the checks fill in a size that the heartbeats lack.
	bytes = min(bytes, n.BytesAfter-min(n.BytesAfter, n.BytesBefore))
	n.MovesIn, n.OwnedAfter = n.MovesIn-1, n.OwnedAfter-1
	n.BytesAfter, n.DiskUsedAfterBytes = n.BytesAfter-bytes, n.DiskUsedAfterBytes-min(bytes, n.DiskUsedAfterBytes)
}
