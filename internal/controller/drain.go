package controller

import (
	"cmp"
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/drain"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/planner"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Decommission marks nodes as draining. The leader loop removes them once they are empty.
//
// Errors: ReasonNotFound for an unknown node; ReasonBlocked, with nothing changed, if no node would be left to receive
// partitions or a colocated voter could not be removed; ReasonNoLeader. A dry run lists these refusals as blockers.
func (c *Controller) Decommission(
	ctx context.Context, req *planev1.DecommissionRequest,
) (*planev1.DecommissionResponse, error) {
	res, err := c.decommission(ctx, req)
	if err == nil && req.GetDryRun() {
		res.Blockers = append(res.Blockers, c.forecastMoves(ctx, res.GetMoves())...)
	}
	return res, err
}

func (c *Controller) decommission(
	ctx context.Context, req *planev1.DecommissionRequest,
) (*planev1.DecommissionResponse, error) {
	ids, badIDs := drainIDs(req)
	id, badID := requestID(ctx, req)
	done, err := c.lead(ctx, badIDs, checkText("reason", req.GetReason(), maxText), badID)
	if err != nil {
		return nil, err
	}
	defer done()
	w := c.readFull()
	plan, err := c.simulate(w, planner.WhatIf{Drain: ids, OverridePins: req.GetOverridePins()})
	if err != nil {
		return nil, err
	}
	snap := c.snapshot(w)
	res := report.SimulatedDrain(snap, plan, ids)
	refusals := fsm.Get(c.machine, func(r fsm.Reader) []*cluster.Error { return r.DrainRefusals(ids) })
	if err := drain.CheckStart(snap, ids); err != nil {
		refusals = append(refusals, err)
	}
	switch {
	case req.GetDryRun():
		res.DryRun, res.Accepted = true, len(refusals) == 0
		for _, e := range refusals {
			res.Blockers = append(res.Blockers, e.Blockers...)
		}
		return res, nil
	case len(refusals) > 0:
		return nil, refusals[0]
	}
	res.Revision, err = c.setDraining(ctx, id, &storagev1.SetDraining{
		NodeIds: cluster.Names[string](ids), Draining: true, Reason: req.GetReason(),
		OverridePins: req.GetOverridePins(),
	})
	c.wake()
	return res, err
}

func drainIDs(req *planev1.DecommissionRequest) ([]cluster.NodeID, error) {
	if len(req.GetOtherIds()) >= maxDrainIDs {
		return nil, cluster.Invalid("other_ids", "must be fewer than %d, are %d", maxDrainIDs, len(req.GetOtherIds()))
	}
	ids, err := []cluster.NodeID{cluster.NodeID(req.GetId())}, CheckNode("id", req.GetId())
	for _, v := range req.GetOtherIds() {
		err = cmp.Or(err, CheckNode("other_ids", v))
		if id := cluster.NodeID(v); !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// CancelDecommission clears the draining mark.
func (c *Controller) CancelDecommission(
	ctx context.Context, req *planev1.CancelDecommissionRequest,
) (*planev1.CancelDecommissionResponse, error) {
	id, bad := requestID(ctx, req)
	done, err := c.lead(ctx, CheckNode("id", req.GetId()), bad)
	if err != nil {
		return nil, err
	}
	defer done()
	rev, err := c.setDraining(ctx, id, &storagev1.SetDraining{NodeIds: []string{req.GetId()}})
	return &planev1.CancelDecommissionResponse{Revision: rev}, err
}

func (c *Controller) setDraining(ctx context.Context, requestID string, cmd *storagev1.SetDraining) (uint64, error) {
	r, err := c.do(ctx, requestID, cmd)
	if err == nil {
		c.log.Info("draining changed", zap.Strings("nodes", cmd.GetNodeIds()), zap.Bool("draining", cmd.GetDraining()),
			zap.String("reason", cmd.GetReason()), zap.Uint64("revision", uint64(r.Revision)))
	}
	return uint64(r.Revision), err
}

// removeDrainedNodes removes the draining nodes that have no blockers left.
func (c *Controller) departures(ctx context.Context, nodes []cluster.Node) error {
	if !slices.ContainsFunc(nodes, func(n cluster.Node) bool { return n.Draining }) {
		return nil
	}
	w := c.readSummary() // read again: this round may have changed the state
	snap := c.snapshot(w)
	leaving := slices.DeleteFunc(slices.Clone(w.Nodes), func(n cluster.Node) bool { return !drain.MayLeave(snap, n) })
	for _, n := range leaving {
		if err := c.depart(ctx, w, n); err != nil {
			return err
		}
	}
	return nil
}

// removeDrainedNode removes one empty node. Its colocated controller is removed first, because only the node's record
// links the two.
func (c *Controller) depart(ctx context.Context, w snapshot.State, n cluster.Node) error {
	if n.Voter != "" && c.backend.Status().Keeper == "" {
		if err := c.removeMember(ctx, w, n.Voter, false); err != nil {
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

// SetMaintenance starts or ends a node's maintenance. During maintenance no move to or from the node starts, and its
// partitions are not force-promoted.
func (c *Controller) SetMaintenance(
	ctx context.Context, req *planev1.SetMaintenanceRequest,
) (*planev1.SetMaintenanceResponse, error) {
	id, bad := requestID(ctx, req)
	done, err := c.lead(ctx, CheckNode("id", req.GetId()), checkText("reason", req.GetReason(), maxText), bad)
	if err != nil {
		return nil, err
	}
	defer done()
	r, err := c.do(ctx, id, &storagev1.SetMaintenance{
		NodeId: req.GetId(), Maintenance: req.GetMaintenance(), Reason: req.GetReason(),
	})
	if err != nil {
		return nil, err
	}
	c.log.Info("maintenance changed", zap.String("node", req.GetId()), zap.Bool("maintenance", req.GetMaintenance()),
		zap.String("reason", req.GetReason()))
	c.wake()
	return &planev1.SetMaintenanceResponse{Revision: uint64(r.Revision)}, nil
}
