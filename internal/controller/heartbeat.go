package controller

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// twin refuses a second agent that runs on a copy of a living agent's directory: its
// registration would end the first one's session.
func (c *Controller) twin(req *planev1.RegisterNodeRequest) error {
	n, ok := c.node(cluster.NodeID(req.GetNodeId()))
	if !ok || string(n.StoreID) != req.GetStoreId() || n.Address == req.GetAddress() || n.Status != cluster.NodeAlive {
		return nil
	}
	c.soft.Lock()
	defer c.soft.Unlock()
	e := c.soft.sessions[n.ID]
	if e == nil || !e.heard || e.incarnation != n.Incarnation {
		return nil
	}
	left := c.cfg.LeaseTTL - c.now().Sub(e.last)
	if left <= 0 {
		return nil
	}
	err := cluster.Blocked("node "+string(n.ID)+" is alive at "+n.Address,
		"node %s is alive at %s with the same data directory %s; stop that agent, or give the one at %s a node_id and a directory of its own",
		n.ID, n.Address, n.StoreID, req.GetAddress())
	err.RetryAfter = left
	return err
}

// Heartbeat renews a node's lease and takes over its report, which is the controller's from then on. ReasonStaleIncarnation: the node must
// take a new incarnation and register.
func (c *Controller) Heartbeat(ctx context.Context, req *planev1.HeartbeatRequest) (*planev1.HeartbeatResponse, error) {
	arrived := c.now()
	id, inc, address := cluster.NodeID(req.GetNodeId()), cluster.Incarnation(req.GetIncarnation()), req.GetAddress()
	if err := cluster.ValidateNodeID(id); err != nil {
		return nil, err
	}
	// Invariant I10: leadership is confirmed after the heartbeat arrived, with the own term's first entry
	// applied. Confirming it before would let a deposed leader renew leases.
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	var n cluster.Node
	var ok bool
	owned := map[cluster.PartitionID]cluster.Epoch{}
	c.machine.Read(func(r fsm.Reader) {
		n, ok = r.Node(id)
		for _, z := range req.GetSizes() {
			if a, found := r.Assignment(wire.PartitionFromProto(z.GetPartition())); found && a.Owner == id {
				owned[a.Partition] = a.OwnerEpoch
			}
		}
	})
	switch {
	case !ok:
		return nil, cluster.NotFound("node %s is no member: it never registered, or it was removed", id)
	case n.Status != cluster.NodeAlive || n.Incarnation != inc:
		return nil, cluster.Errorf(cluster.ReasonStaleIncarnation,
			"node %s is %s with incarnation %d; the heartbeat is from %d", id, n.Status, n.Incarnation, inc)
	case address != "" && address != n.Address:
		return nil, cluster.Errorf(cluster.ReasonStaleIncarnation,
			"node %s registered at %s; the heartbeat is from %s", id, n.Address, address)
	}
	// Who is not registered here may be of a cluster that was restored from this one, and hears so when it registers.
	if err := c.behind(id, cluster.Revision(req.GetSeenRevision())); err != nil {
		return nil, err
	}
	res, err := c.accept(n, arrived, req, owned)
	if err != nil {
		return nil, err
	}
	c.keepStores(ctx, id, inc, wire.StoresFromProto(req.GetStores()))
	res.AccessVersion = uint64(c.granted().Version)
	return res, nil
}

// accept renews the lease of n, whose record was read after the barrier.
func (c *Controller) accept(n cluster.Node, arrived time.Time, rep *planev1.HeartbeatRequest, owned map[cluster.PartitionID]cluster.Epoch) (*planev1.HeartbeatResponse, error) {
	s := &c.soft
	s.Lock()
	defer s.Unlock()
	e := s.observe(n, arrived)
	// Invariant I10: the flag and the renewal are under one lock, and the flag is set before the verdict
	// is proposed. So there is no lease that a verdict overtakes.
	if e.incarnation != n.Incarnation || e.dead {
		return nil, cluster.Errorf(cluster.ReasonStaleIncarnation,
			"node %s: incarnation %d was declared dead or superseded", n.ID, n.Incarnation)
	}
	if e.verdict {
		return nil, cluster.Errorf(cluster.ReasonStaleIncarnation,
			"node %s was silent for too long: a verdict on incarnation %d is on its way", n.ID, n.Incarnation)
	}
	first := !e.heard
	e.heard = true
	if arrived.After(e.last) {
		e.last = arrived
	}
	for _, z := range rep.GetSizes() {
		p, size := wire.PartitionFromProto(z.GetPartition()), cluster.Bytes(z.GetBytes())
		epoch, owner := owned[p]
		if owner && s.sizes[p] != size {
			s.sizes[p] = size
			s.dirty[p] = struct{}{}
		}
		s.heard(n.ID, p, reached{epoch, cluster.Offset(z.GetHwm())}, owner)
	}
	e.sizes = e.sizes || rep.GetSizesComplete()
	rep.Sizes = nil // they may be many
	s.touch(e)
	before, moved, at := e.report, e.moves, e.reported
	e.report, e.reported = rep, c.now()
	e.found = rep.GetSetBack() != nil && before.GetSetBack() != nil && before.GetSetBack().GetPartitions() == rep.GetSetBack().GetPartitions()
	var moves []cluster.MoveProgress
	for _, m := range rep.GetMoves() {
		moves = append(moves, wire.MoveProgressFromProto(m))
	}
	e.moves = withRates(moves, moved, e.reported.Sub(at))
	e.landed = [2]cluster.Bytes{0, e.landed[0]}
	if !at.IsZero() {
		e.observeRate(moved, moves, e.reported, e.reported.Sub(at))
	}
	stuck := e.mark()
	s.touch(e)
	left := n.Draining && (before.GetIngressRecords() != rep.GetIngressRecords() || closedFor(n, before) != closedFor(n, rep) ||
		before.GetQuarantined() != rep.GetQuarantined())
	if first || stuck || left {
		c.wake()
	}
	return &planev1.HeartbeatResponse{
		LeaseTtl: durationpb.New(c.cfg.LeaseTTL), Leader: string(c.cfg.Name), WantSizes: !e.sizes, Orders: e.takeOrders(), Unreachable: c.lostAt(n),
	}, nil
}

// silent marks the nodes whose silence is over dead_after and returns the verdicts to propose. The flag is
// set here, before anything is proposed.
func (c *Controller) silent(nodes []cluster.Node, now time.Time) []*storagev1.MarkDead {
	s := &c.soft
	s.Lock()
	defer s.Unlock()
	var out []*storagev1.MarkDead
	for _, n := range nodes {
		e := s.sessions[n.ID]
		if n.Status != cluster.NodeAlive || e == nil || e.incarnation != n.Incarnation || now.Sub(s.silentSince(e)) < c.cfg.DeadAfter {
			continue
		}
		e.verdict = true
		// Without a report to this leader nothing is known of what the node acknowledged.
		v := &storagev1.MarkDead{NodeId: string(n.ID), Incarnation: uint64(n.Incarnation), HwmsUnknown: e.reported.IsZero()}
		for _, h := range e.report.GetOutboundHwms() {
			v.Hwms = append(v.Hwms, &storagev1.PartitionOffsetRecord{
				TopicId: h.GetPartition().GetTopicId(), Index: h.GetPartition().GetIndex(), Offset: h.GetOffset(),
			})
		}
		out = append(out, v)
	}
	return out
}

// acquit takes back a verdict that will definitely never be applied.
func (c *Controller) acquit(v *storagev1.MarkDead) {
	c.soft.Lock()
	defer c.soft.Unlock()
	if e := c.soft.sessions[cluster.NodeID(v.GetNodeId())]; e != nil && e.incarnation == cluster.Incarnation(v.GetIncarnation()) {
		e.verdict = false
	}
}
