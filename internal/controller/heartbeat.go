package controller

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/liveness"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// checkDuplicateAgent refuses an agent that runs on a copy of a live agent's data directory. Its registration would end
// the live agent's session.
func (c *Controller) twin(req *planev1.RegisterNodeRequest) error {
	n, ok := c.node(cluster.NodeID(req.GetNodeId()))
	if !ok || string(n.StoreID) != req.GetStoreId() || n.Address == req.GetAddress() || n.Status != cluster.NodeAlive {
		return nil
	}
	e := c.live.Session(n.ID)
	if !e.Reported() || e.Incarnation != n.Incarnation {
		return nil
	}
	left := c.cfg.LeaseTTL - c.now().Sub(e.LastSeen)
	if left <= 0 {
		return nil
	}
	err := cluster.Blocked("node "+string(n.ID)+" is alive at "+n.Address,
		"node %s is alive at %s with the same data directory %s; stop that agent, "+
			"or give the one at %s its own node_id and data directory",
		n.ID, n.Address, n.StoreID, req.GetAddress())
	err.RetryAfter = left
	return err
}

// Heartbeat renews a node's lease and records its report. It retains req, so the caller must not modify it afterwards.
// On ReasonStaleIncarnation the node must register with a new incarnation.
func (c *Controller) Heartbeat(ctx context.Context, req *planev1.HeartbeatRequest) (*planev1.HeartbeatResponse, error) {
	arrived := c.now()
	id, inc, address := cluster.NodeID(req.GetNodeId()), cluster.Incarnation(req.GetIncarnation()), req.GetAddress()
	if err := cluster.ValidateNodeID(id); err != nil {
		return nil, err
	}
	// Invariant I10: confirm leadership after the heartbeat has arrived. An earlier confirmation would let a deposed
	// leader renew leases.
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	var n cluster.Node
	var ok bool
	beat := liveness.Heartbeat{Request: req, Arrived: arrived, Owned: map[cluster.PartitionID]cluster.Epoch{}}
	c.machine.Read(func(r fsm.Reader) {
		n, ok = r.Node(id)
		beat.Node = n
		beat.OwnedCount = r.Owned(id)
		for _, z := range req.GetSizes() {
			if a, found := r.Assignment(wire.PartitionFromProto(z.GetPartition())); found && a.Owner == id {
				beat.Owned[a.Partition] = a.OwnerEpoch
			}
		}
	})
	switch {
	case req.GetClusterId() != "" && req.GetClusterId() != string(c.cfg.ClusterID):
		return nil, cluster.Errorf(cluster.ReasonStaleIncarnation, "node %s is registered with cluster %s, not %s",
			id, req.GetClusterId(), c.cfg.ClusterID)
	case !ok:
		return nil, cluster.NotFound("node %s is not a member: it never registered, or it was removed", id)
	case n.Status != cluster.NodeAlive || n.Incarnation != inc:
		return nil, cluster.Errorf(cluster.ReasonStaleIncarnation,
			"node %s is %s with incarnation %d; the heartbeat is from %d", id, n.Status, n.Incarnation, inc)
	case address != "" && address != n.Address:
		return nil, cluster.Errorf(cluster.ReasonStaleIncarnation,
			"node %s registered at %s; the heartbeat is from %s", id, n.Address, address)
	}
	// Check for a rollback only after the checks above. An unregistered node may have seen the revisions of a cluster
	// restored from this one; RegisterNode handles that case.
	if err := c.behind(id, cluster.Revision(req.GetSeenRevision())); err != nil {
		return nil, err
	}
	renewal, err := c.live.Renew(beat, c.now())
	if err != nil {
		return nil, err
	}
	if renewal.Replan {
		c.wake()
	}
	c.recordAgentLabels(ctx, req)
	c.keepStores(ctx, id, inc, wire.StoresFromProto(req.GetStores()))
	return &planev1.HeartbeatResponse{
		LeaseTtl:        durationpb.New(c.cfg.LeaseTTL),
		Leader:          string(c.cfg.Name),
		WantSizes:       renewal.WantSizes,
		Orders:          renewal.Orders,
		Unreachable:     report.DialFailure(c.cfg.Name, n, renewal.Contact),
		AccessVersion:   uint64(c.granted().Version),
		ResendDeletions: !c.recordDeletions(ctx, req),
	}, nil
}
