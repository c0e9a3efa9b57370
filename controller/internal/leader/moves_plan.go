package leader

import (
	"cmp"
	"context"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/planner"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// maxDrainIDs bounds the nodes of one real or simulated drain.
const maxDrainIDs = 1000

// PlanMoves returns the moves that the planner would make now, or after a hypothetical change. It changes nothing.
//
// Errors: ReasonNotFound for an unknown node; ReasonInvalid; ReasonNoLeader.
func (s *MoveService) PlanMoves(
	ctx context.Context, req *planev1.PlanMovesRequest,
) (*planev1.PlanMovesResponse, error) {
	if req.GetTo() != "" || req.GetTopic() != "" || req.Directory != nil {
		return s.planRequestedMove(ctx, req)
	}
	if len(req.GetDrain()) > maxDrainIDs {
		return nil, cluster.Invalid("drain", "must be at most %d, are %d", maxDrainIDs, len(req.GetDrain()))
	}
	labels, err := cluster.NewLabels(req.GetAddLabels())
	if err != nil {
		return nil, err
	}
	what := planner.WhatIf{Add: int(req.GetAddNodes()), AddLabels: labels, OverridePins: req.GetOverridePins()}
	for _, id := range req.GetDrain() {
		if err := CheckNode("drain", id); err != nil {
			return nil, err
		}
		what.Drain = append(what.Drain, cluster.NodeID(id))
	}
	if err := s.Confirm(ctx); err != nil {
		return nil, err
	}
	w := s.readFull()
	f, err := s.planning.simulate(w, what)
	if err != nil {
		return nil, err
	}
	return report.SimulatedPlan(s.snapshot(w), f), nil
}

// ExplainPartition reports why a partition is or is not moving. Errors: ReasonNotFound, ReasonNoLeader.
func (s *MoveService) ExplainPartition(
	ctx context.Context, req *planev1.ExplainPartitionRequest,
) (*planev1.ExplainPartitionResponse, error) {
	a, err := s.confirmedPartition(ctx, req)
	if err != nil {
		return nil, err
	}
	w := s.readFull()
	now := s.now()
	why, ok := planner.Explain(s.planning.view(w, now, false), s.planning.limits(w, now), a.Partition)
	a, found := w.Assignment(a.Partition)
	if !ok || !found {
		return nil, cluster.NotFound("topic %s was deleted meanwhile", req.GetTopic())
	}
	return report.Explanation(s.snapshot(w), a, why), nil
}

// planRequestedMove is the dry run of StartMove.
func (s *MoveService) planRequestedMove(
	ctx context.Context, req *planev1.PlanMovesRequest,
) (*planev1.PlanMovesResponse, error) {
	if len(req.GetDrain()) > 0 || req.GetAddNodes() > 0 {
		return nil, cluster.Invalid("to", "cannot be combined with drain or add_nodes")
	}
	a, err := s.confirmedPartition(ctx, req, CheckNode("to", req.GetTo()))
	if err != nil {
		return nil, err
	}
	to := cluster.NodeID(req.GetTo())
	if err := s.checkNotForwarder(req.GetTopic(), a, to); err != nil {
		return nil, err
	}
	dir, err := s.moveDirectory(ctx, a, to, req.Directory)
	if err != nil {
		return nil, err
	}
	if err := s.dialer.checkTarget(ctx, to); err != nil {
		return nil, err
	}
	snap := s.snapshot(s.readFull())
	refusal := func(r fsm.Reader) *cluster.Error { return r.MoveToDirectoryRefusal(a, to, dir) }
	if a.Target == to && report.BlockedByChecks(snap, a) {
		dir = cmp.Or(dir, &a.TargetDirectory) // status suggests this dry run of the active move
	} else if err := fsm.Get(s.machine, refusal); err != nil {
		return nil, err
	}
	move := &planev1.PlannedMove{
		Partition: snap.Partition(a.Partition), From: string(a.Owner), To: string(to), OldTarget: string(a.Target),
		Bytes: uint64(snap.Live.Sizes[a.Partition]), Reason: cluster.OperatorReason,
		Health: report.NotableHealth(snap, a),
	}
	s.preflight.forecastMovesTo(ctx, []*planev1.PlannedMove{move}, dir)
	return &planev1.PlanMovesResponse{Revision: uint64(snap.Revision), Requested: move, Bytes: move.GetBytes()}, nil
}
