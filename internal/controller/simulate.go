package controller

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/planner"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// maxDrainIDs bounds the nodes of one real or simulated drain.
const maxDrainIDs = 1000

// PlanMoves returns the moves that the planner would make now, or after a hypothetical change. It changes nothing.
//
// Errors: ReasonNotFound for an unknown node; ReasonInvalid; ReasonNoLeader.
func (c *Controller) PlanMoves(ctx context.Context, req *planev1.PlanMovesRequest) (*planev1.PlanMovesResponse, error) {
	if req.GetTo() != "" || req.GetTopic() != "" {
		return c.planRequestedMove(ctx, req)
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
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	w := c.readFull()
	f, err := c.simulate(w, what)
	if err != nil {
		return nil, err
	}
	return report.SimulatedPlan(c.snapshot(w), f), nil
}

// simulate plans a hypothetical change.
func (c *Controller) simulate(w snapshot.State, what planner.WhatIf) (planner.Foresight, error) {
	now := c.now()
	return planner.Foresee(c.view(w, now, false), c.limits(w, now), what)
}

// limits returns the limits of the planner's next round.
func (c *Controller) limits(w snapshot.State, now time.Time) planner.Limits {
	return limitsFor(w, c.unavailableNodes(w, now), now)
}

// ExplainPartition reports why a partition is or is not moving. Errors: ReasonNotFound, ReasonNoLeader.
func (c *Controller) ExplainPartition(
	ctx context.Context, req *planev1.ExplainPartitionRequest,
) (*planev1.ExplainPartitionResponse, error) {
	a, err := c.find(ctx, req)
	if err != nil {
		return nil, err
	}
	w := c.readFull()
	now := c.now()
	why, ok := planner.Explain(c.view(w, now, false), c.limits(w, now), a.Partition)
	a, found := w.Assignment(a.Partition)
	if !ok || !found {
		return nil, cluster.NotFound("topic %s was deleted meanwhile", req.GetTopic())
	}
	return report.Explanation(c.snapshot(w), a, why), nil
}
