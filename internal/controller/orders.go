package controller

import (
	"context"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// order is an operator's word to the destination of a move. It is soft state: a new leader does not know it.
type order struct {
	partition cluster.PartitionID
	message   *planev1.MoveOrder
	// left is how many more heartbeats carry it: an answer may be lost, and repeating it is harmless.
	left int
}

// orderDeliveries is how many heartbeats' answers carry an order.
const orderDeliveries = 3

// takeOrders returns what the next answer carries. The caller holds the soft state's lock.
func (e *session) takeOrders() (out []*planev1.MoveOrder) {
	for i := range e.orders {
		out = append(out, e.orders[i].message)
		e.orders[i].left--
	}
	e.orders = slices.DeleteFunc(e.orders, func(o order) bool { return o.left == 0 })
	return out
}

// order leaves an order for the destination of a's move, in place of an earlier one. The caller holds the soft state's lock.
func (s *soft) order(a cluster.Assignment, promote, acceptLoss bool) {
	e := s.of(a.Target)
	e.orders = slices.DeleteFunc(e.orders, func(o order) bool { return o.partition == a.Partition })
	e.orders = append(e.orders, order{a.Partition, &planev1.MoveOrder{
		Partition: wire.PartitionToProto(a.Partition), MoveId: uint64(a.MoveID), Promote: promote, AcceptLoss: acceptLoss,
	}, orderDeliveries})
}

// RetryMove ends the back-off of a partition's move. Errors: ReasonNotFound without a move, ReasonBlocked when its destination is
// not heard, ReasonNoLeader.
func (c *Controller) RetryMove(ctx context.Context, req *planev1.RetryMoveRequest) (*planev1.RetryMoveResponse, error) {
	m, _, err := c.orderMove(ctx, req, false, false)
	return &planev1.RetryMoveResponse{Move: m}, err
}

// ForcePromoteMove has the destination of a partition's move promote its copy now. Errors: as RetryMove, and ReasonGate while the
// source is not dead, or is in maintenance. What only the destination knows (whether the copy is complete) is in the move's
// progress, and in its outcome.
func (c *Controller) ForcePromoteMove(ctx context.Context, req *planev1.ForcePromoteMoveRequest) (*planev1.ForcePromoteMoveResponse, error) {
	m, owner, err := c.orderMove(ctx, req, true, req.GetAcceptLoss())
	res := &planev1.ForcePromoteMoveResponse{Move: m}
	for _, h := range owner.DeadHWMs {
		if h.Partition == wire.PartitionFromProto(m.GetAssignment().GetPartition()) {
			res.KnownHwm = max(res.KnownHwm, uint64(h.Offset))
		}
	}
	return res, err
}

// orderMove leaves an order for the destination of a partition's move. It returns the move and its source.
func (c *Controller) orderMove(ctx context.Context, req partitionRequest, promote, acceptLoss bool) (m *planev1.Move, owner cluster.Node, err error) {
	a, err := c.find(ctx, req)
	if err != nil {
		return nil, owner, err
	}
	name := cluster.FormatPartition(req.GetTopic(), req.GetIndex())
	if !a.Moving() {
		return nil, owner, cluster.NoMove(name)
	}
	var target cluster.Node
	c.machine.Read(func(r fsm.Reader) {
		owner, _ = r.Node(a.Owner)
		target, _ = r.Node(a.Target)
	})
	c.soft.Lock()
	defer c.soft.Unlock()
	gate := func(field, format string, args ...any) error {
		err := cluster.Errorf(cluster.ReasonGate, "partition %s can't be promoted: "+format, append([]any{name}, args...)...)
		err.Field, err.MoveID = field, a.MoveID
		return err
	}
	switch {
	case target.Status != cluster.NodeAlive || !c.soft.of(target.ID).heard:
		err = cluster.Blocked("node "+string(a.Target)+" is not heard", "the destination of %s, node %s, is not heard: start it, or cancel the move", name, a.Target)
	case promote && owner.Status != cluster.NodeDead:
		err = gate("source_dead", "its owner %s is alive (last heartbeat %.1fs ago): it would go on acknowledging; it is declared dead after %s of silence",
			owner.ID, time.Since(c.soft.of(owner.ID).last).Seconds(), c.cfg.DeadAfter)
	case promote && owner.Maintenance:
		err = gate("maintenance", "its owner %s is in maintenance (override: cluster maintenance stop %s)", owner.ID, owner.ID)
	default:
		c.soft.order(a, promote, acceptLoss)
		return c.soft.moveToProto(a, req.GetTopic()), owner, nil
	}
	return nil, owner, err
}
