package controller

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/planner"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// LabelNode sets and removes a node's labels, and reports what that moves.
func (c *Controller) LabelNode(ctx context.Context, req *planev1.LabelNodeRequest) (*planev1.LabelNodeResponse, error) {
	id, bad := requestID(ctx, req)
	done, err := c.lead(ctx, CheckNode("id", req.GetId()), bad)
	if err != nil {
		return nil, err
	}
	defer done()
	n, ok := c.node(cluster.NodeID(req.GetId()))
	if !ok {
		return nil, cluster.NoNode(cluster.NodeID(req.GetId()))
	}
	if n.Labels, err = editLabels(n, req); err != nil {
		return nil, err
	}
	res := &planev1.LabelNodeResponse{Revision: c.revision(), DryRun: req.GetDryRun(), Node: wire.NodeToProto(n)}
	res.Placement, err = c.placementEffect(func(w snapshot.State) {
		if i := slices.IndexFunc(w.Nodes, func(other cluster.Node) bool { return other.ID == n.ID }); i >= 0 {
			w.Nodes[i].Labels = n.Labels
		}
	})
	if err != nil || req.GetDryRun() {
		return res, err
	}
	r, err := c.do(ctx, id, &storagev1.SetNodeLabels{NodeId: req.GetId(), Labels: string(n.Labels)})
	res.Revision = uint64(r.Revision)
	c.wake()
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

// recordAgentLabels replicates the labels in a heartbeat if they have changed. A failure does not fail the heartbeat;
// the next one retries.
func (c *Controller) recordAgentLabels(ctx context.Context, req *planev1.HeartbeatRequest) {
	if n, _ := c.node(cluster.NodeID(req.GetNodeId())); n.AgentLabels == cluster.LabelsOf(req.GetLabels()) {
		return
	}
	labels, err := cluster.NewLabels(req.GetLabels())
	if err == nil {
		_, err = c.do(ctx, "", &storagev1.SetNodeLabels{
			NodeId: req.GetNodeId(), Labels: string(labels), AgentIncarnation: req.GetIncarnation(),
		})
	}
	if err != nil {
		c.log.Info("cannot record the node's labels yet", zap.String("node", req.GetNodeId()), zap.Error(err))
		return
	}
	c.wake()
}

// PinPartition pins or unpins a partition.
func (c *Controller) PinPartition(
	ctx context.Context, req *planev1.PinPartitionRequest,
) (*planev1.PinPartitionResponse, error) {
	if req.Pinned == nil {
		return nil, cluster.Invalid("pinned", "is required: true pins the partition, false unpins it")
	}
	id, bad := requestID(ctx, req)
	a, err := c.find(ctx, req, bad)
	if err != nil {
		return nil, err
	}
	r, err := c.do(ctx, id, &storagev1.SetPinned{Partition: partitionRef(a.Partition), Pinned: req.GetPinned()})
	if err == nil && r.Assignment == nil {
		r.Assignment, err = c.madeAt(r.Revision, a.Partition)
	}
	if err != nil {
		return nil, err
	}
	c.wake()
	res := &planev1.PinPartitionResponse{
		Revision: uint64(r.Revision), Assignment: wire.AssignmentToProto(*r.Assignment),
	}
	res.Assignment.Partition.Topic = req.GetTopic()
	return res, nil
}

// placementEffect plans before and after a change to a copy of the state, and returns what the change adds.
func (c *Controller) placementEffect(change func(snapshot.State)) (*planev1.PlacementEffect, error) {
	w := c.readFull()
	before, errBefore := c.simulate(w, planner.WhatIf{})
	change(w)
	after, errAfter := c.simulate(w, planner.WhatIf{})
	return report.PlacementEffect(c.snapshot(w), before, after), cmp.Or(errBefore, errAfter)
}

// placementRequest asks the planner for the owners of count new partitions of t.
func placementRequest(nodes []cluster.Node, t cluster.Topic, count int) planner.Request {
	matching := slices.DeleteFunc(slices.Clone(nodes), func(n cluster.Node) bool {
		return !t.Require.Match(n.EffectiveLabels(), n.Zone)
	})
	stores := storesOf(matching)
	if len(stores) == 0 {
		stores = storesOf(nodes) // so that the error names the constraint rather than the store
	}
	return planner.Request{
		Count: count, Parent: t.Parent, Follows: t.Follows, Require: t.Require,
		Store: stores.commonKind(t.Store), OnSettling: true,
	}
}

// balanceOffByDefault reports whether any node asks for new topics of a store to be exempt from balancing.
func balanceOffByDefault(nodes []cluster.Node, store string) bool {
	return slices.ContainsFunc(nodes, func(n cluster.Node) bool {
		s, _ := n.Keeps(store)
		return s.BalanceOff
	})
}
