package leader

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/controller/internal/drain"
	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/planner"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// NodeService serves operators' requests about nodes: drains, maintenance, labels and forgetting a lost node.
type NodeService struct {
	*core
	planning   *planning
	dialer     *dialer
	redirector *redirector
}

// Decommission marks nodes as draining. The leader loop removes them once they are empty.
//
// Errors: ReasonNotFound for an unknown node; ReasonBlocked, with nothing changed, if no node would be left to receive
// partitions or a colocated voter could not be removed; ReasonNoLeader. A dry run lists these refusals as blockers.
func (s *NodeService) Decommission(
	ctx context.Context, req *planev1.DecommissionRequest,
) (*planev1.DecommissionResponse, error) {
	res, err := s.decommission(ctx, req)
	if err == nil && req.GetDryRun() {
		ids, _ := drainIDs(req) // decommission has checked them
		what := planner.WhatIf{Drain: ids, OverridePins: req.GetOverridePins()}
		res.Blockers = append(res.Blockers, s.redirector.forecastDrain(ctx, res, what)...)
	}
	return res, err
}

func (s *NodeService) decommission(
	ctx context.Context, req *planev1.DecommissionRequest,
) (*planev1.DecommissionResponse, error) {
	ids, badIDs := drainIDs(req)
	id, badID := requestID(ctx, req)
	done, err := s.lead(ctx, badIDs, checkText("reason", req.GetReason(), maxText), badID)
	if err != nil {
		return nil, err
	}
	defer done()
	w := s.readFull()
	plan, err := s.planning.simulate(w, planner.WhatIf{Drain: ids, OverridePins: req.GetOverridePins()})
	if err != nil {
		return nil, err
	}
	snap := s.snapshot(w)
	res := report.SimulatedDrain(snap, plan, ids)
	refusals := fsm.Get(s.machine, func(r fsm.Reader) []*cluster.Error { return r.DrainRefusals(ids) })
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
	res.Revision, err = s.setDraining(ctx, id, &storagev1.SetDraining{
		NodeIds: cluster.Names[string](ids), Draining: true, Reason: req.GetReason(),
		OverridePins: req.GetOverridePins(),
	})
	s.wake()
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

// CancelDecommission clears the draining mark, and cancels the drain's moves that have not flipped.
func (s *NodeService) CancelDecommission(
	ctx context.Context, req *planev1.CancelDecommissionRequest,
) (*planev1.CancelDecommissionResponse, error) {
	id, bad := requestID(ctx, req)
	done, err := s.lead(ctx, CheckNode("id", req.GetId()), bad)
	if err != nil {
		return nil, err
	}
	defer done()
	rev, err := s.setDraining(ctx, id, &storagev1.SetDraining{NodeIds: []string{req.GetId()}})
	return &planev1.CancelDecommissionResponse{Revision: rev}, err
}

func (s *NodeService) setDraining(ctx context.Context, requestID string, cmd *storagev1.SetDraining) (uint64, error) {
	r, err := s.commit(ctx, requestID, cmd)
	if err == nil {
		s.log.Info("draining changed", zap.Strings("nodes", cmd.GetNodeIds()), zap.Bool("draining", cmd.GetDraining()),
			zap.String("reason", cmd.GetReason()), zap.Uint64("revision", uint64(r.Revision)))
	}
	return uint64(r.Revision), err
}

// LabelNode sets and removes a node's labels, and reports what that moves.
func (s *NodeService) LabelNode(
	ctx context.Context, req *planev1.LabelNodeRequest,
) (*planev1.LabelNodeResponse, error) {
	id, bad := requestID(ctx, req)
	done, err := s.lead(ctx, CheckNode("id", req.GetId()), bad)
	if err != nil {
		return nil, err
	}
	defer done()
	n, ok := s.node(cluster.NodeID(req.GetId()))
	if !ok {
		return nil, cluster.NoNode(cluster.NodeID(req.GetId()))
	}
	if n.Labels, err = editLabels(n, req); err != nil {
		return nil, err
	}
	res := &planev1.LabelNodeResponse{Revision: s.revision(), DryRun: req.GetDryRun(), Node: wire.NodeToProto(n)}
	res.Placement, err = s.planning.placementEffect(func(w snapshot.State) {
		if i := slices.IndexFunc(w.Nodes, func(other cluster.Node) bool { return other.ID == n.ID }); i >= 0 {
			w.Nodes[i].Labels = n.Labels
		}
	})
	if err != nil || req.GetDryRun() {
		return res, err
	}
	r, err := s.commit(ctx, id, &storagev1.SetNodeLabels{NodeId: req.GetId(), Labels: string(n.Labels)})
	res.Revision = uint64(r.Revision)
	s.wake()
	return res, err
}

// editLabels returns the operator's labels of n after a request.
func editLabels(n cluster.Node, req *planev1.LabelNodeRequest) (cluster.Labels, error) {
	if len(req.GetSet())+len(req.GetRemove()) == 0 {
		return "", cluster.Invalid("labels", "nothing to update: specify labels to set or remove")
	}
	labels := n.Labels.Map()
	for _, key := range req.GetRemove() {
		if _, ok := req.GetSet()[key]; ok {
			return "", cluster.Invalid("labels", "%q cannot be both set and removed", key)
		}
		if n.Labels.Get(key) == "" && n.AgentLabels.Get(key) != "" {
			return "", cluster.Invalid("labels", "%s comes from the configuration of agent %s: remove it from "+
				"agent.labels and restart the agent, or override it with another value", key, n.ID)
		}
		delete(labels, key)
	}
	maps.Copy(labels, req.GetSet())
	return cluster.NewLabels(labels)
}

// ListMembers lists the nodes that req selects, with their latest reports.
func (s *NodeService) ListMembers(
	ctx context.Context, req *planev1.ListMembersRequest,
) (*planev1.ListMembersResponse, error) {
	err := s.Confirm(ctx, checkList(req, req.GetOrder()), checkListFilters(req.GetState(), req.GetMinDiskPercent()))
	if err != nil {
		return nil, err
	}
	res := report.Members(s.snapshot(s.readFull()))
	report.SelectMembers(res, req)
	return res, nil
}
