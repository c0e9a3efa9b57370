package controller

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// ListMoves lists the moves in flight, the blocked moves and, on request, the most recently ended ones.
func (c *Controller) ListMoves(ctx context.Context, req *planev1.ListMovesRequest) (*planev1.ListMovesResponse, error) {
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	w := c.readUnsettled()
	history, kept := []cluster.MoveRecord(nil), 0
	c.machine.Read(func(r fsm.Reader) {
		if req.GetHistory() {
			history, kept = r.NewestMoves(int(req.GetHistoryLimit()))
			markPendingAudits(r, history)
		} else {
			_, kept = r.NewestMoves(1)
		}
	})
	now := c.snapshot(w)
	res := report.Moves(now)
	res.HistoryKept = uint32(kept)
	res.HistoryKeptLimit = fsm.EndedLimit
	for _, m := range history {
		out := wire.MoveRecordToProto(m)
		out.Partition = w.Partition(m.Partition)
		out.Audit = report.MoveAudit(now, m)
		res.History = append(res.History, out)
	}
	return res, nil
}

// StartMove sets one partition's target at an operator's request.
func (c *Controller) StartMove(ctx context.Context, req *planev1.StartMoveRequest) (*planev1.StartMoveResponse, error) {
	id, bad := requestID(ctx, req)
	a, err := c.find(ctx, req, CheckNode("to", req.GetTo()), bad)
	if err != nil {
		return nil, err
	}
	if err := c.checkTarget(ctx, cluster.NodeID(req.GetTo())); err != nil {
		return nil, err
	}
	r, err := c.do(ctx, id, &storagev1.SetTarget{
		Partition: partitionRef(a.Partition), ExpectOwner: string(a.Owner), ExpectTarget: string(a.Target),
		ExpectEpoch: uint64(a.Epoch), Target: req.GetTo(), Reason: "operator", Pin: req.GetPin(),
	})
	if err == nil && r.Assignment == nil {
		r.Assignment, err = c.madeAt(r.Revision, a.Partition)
	}
	if err != nil {
		return nil, err
	}
	return &planev1.StartMoveResponse{
		Revision: uint64(r.Revision), Assignment: report.Assignment(*r.Assignment, req.GetTopic()),
	}, nil
}

// assignmentAt returns the assignment that a revision wrote. A duplicate request is answered with it, because a later
// request may have changed the current one.
func (c *Controller) madeAt(at cluster.Revision, p cluster.PartitionID) (*cluster.Assignment, error) {
	changes, err := c.machine.Changes(at-1, 1)
	if err != nil {
		return nil, fmt.Errorf("the request was applied at revision %d: %w", at, err)
	}
	for _, rc := range changes {
		for _, ch := range rc.Changes {
			if ch.Assignment != nil && ch.Assignment.Partition == p {
				return ch.Assignment, nil
			}
		}
	}
	return nil, cluster.Invalid("request_id", "was used for another request, at revision %d", at)
}

// CancelMove ends a move without a flip. The response has the actual outcome, since the flip may have come first.
func (c *Controller) CancelMove(
	ctx context.Context, req *planev1.CancelMoveRequest,
) (*planev1.CancelMoveResponse, error) {
	id, bad := requestID(ctx, req)
	a, err := c.find(ctx, req, bad)
	if err != nil {
		return nil, err
	}
	move := cmp.Or(cluster.MoveID(req.GetMoveId()), a.MoveID)
	if a.Failed() && (move == a.MoveID || move == a.Failure.MoveID) {
		return c.cancelFailed(ctx, id, req, a)
	}
	r, ended := fsm.Result{}, false
	if move == 0 || move != a.MoveID {
		r, ended = c.ended(a.Partition, move)
	}
	switch {
	case ended:
	case move == 0:
		e := cluster.NoMove(cluster.FormatPartition(req.GetTopic(), req.GetIndex()))
		e.Message += ", and none is in the history"
		return nil, e
	default:
		r, err = c.do(ctx, id, &storagev1.CancelMove{
			Partition: partitionRef(a.Partition), MoveId: uint64(move), Reason: "operator",
		})
		if err != nil {
			return nil, err
		}
	}
	// The result of a duplicate request has no outcome. Only cancellations are deduplicated, so it was one.
	res := &planev1.CancelMoveResponse{
		Revision: uint64(r.Revision), Cancelled: r.Outcome == nil || r.Outcome.Kind == cluster.OutcomeCancelled,
	}
	if r.Outcome != nil {
		res.Outcome = wire.OutcomeToProto(*r.Outcome)
		res.Returning = c.interruptStart(*r.Outcome)
	}
	return res, nil
}

// endedMove returns the outcome of a move, or of the partition's last move if move is zero. It reports false if the
// move is not in the history.
func (c *Controller) ended(p cluster.PartitionID, move cluster.MoveID) (fsm.Result, bool) {
	var found fsm.Result
	c.machine.Read(func(r fsm.Reader) {
		found.Revision = r.Revision()
		for _, e := range slices.Backward(r.MoveHistory()) {
			if e.Partition != p || (move != 0 && e.MoveID != move) {
				continue
			}
			o, ok := r.Outcome(p, e.MoveID)
			if !ok { // both sides have confirmed the outcome, so only the history entry remains
				o = cluster.Outcome{
					Partition: p, MoveID: e.MoveID, Kind: e.Kind, Source: e.Source, Destination: e.Destination,
				}
			}
			found.Outcome = &o
			return
		}
	})
	return found, found.Outcome != nil
}

// partitionRequest is an operator's request, which names a partition by topic name and index.
type partitionRequest interface {
	GetTopic() string
	GetIndex() uint32
}

// confirmedPartition confirms leadership and returns the assignment that req names. For invalid, see lead.
func (c *Controller) find(ctx context.Context, req partitionRequest, wrong ...error) (cluster.Assignment, error) {
	if err := c.Confirm(ctx, cluster.ValidateTopicName(req.GetTopic()), cmp.Or(wrong...)); err != nil {
		return cluster.Assignment{}, err
	}
	return c.partition(req)
}

func (c *Controller) partition(req partitionRequest) (a cluster.Assignment, err error) {
	c.machine.Read(func(r fsm.Reader) {
		t, known := r.TopicByName(req.GetTopic())
		if !known {
			err = cluster.NoTopic(req.GetTopic())
			return
		}
		var found bool
		if a, found = r.Assignment(cluster.PartitionID{Topic: t.ID, Index: req.GetIndex()}); !found {
			err = cluster.NotFound("topic %s has %s; there is no partition %d",
				t.Name, partitions(int(t.Partitions)), req.GetIndex())
		}
	})
	return a, err
}

// AdoptPartition recovers a copy that a node holds. If the partition is unconfirmed after a restore, the node becomes
// its owner and the response has Owner set. Otherwise a move appends the copy's records to the topic as new records.
func (c *Controller) AdoptPartition(
	ctx context.Context, req *planev1.AdoptPartitionRequest,
) (*planev1.AdoptPartitionResponse, error) {
	id, bad := requestID(ctx, req)
	done, err := c.lead(ctx, cluster.ValidateTopicName(req.GetTopic()), CheckNode("from", req.GetFrom()), bad)
	if err != nil {
		return nil, err
	}
	defer done()
	a, err := c.partition(req)
	if err != nil {
		return nil, err
	}
	var t cluster.Topic
	c.machine.Read(func(r fsm.Reader) { t, _ = r.TopicByName(req.GetTopic()) })
	if t.Store != "" && !a.Unconfirmed {
		return nil, cluster.Invalid("topic", "%s is not a log topic, so its copies cannot be merged: "+
			"restore one with %q", req.GetTopic(),
			report.ReplaceCommand(cluster.FormatPartition(t.Name, req.GetIndex())))
	}
	var what proto.Message = &storagev1.AdoptCopy{Partition: partitionRef(a.Partition), NodeId: req.GetFrom()}
	if a.Unconfirmed {
		what = &storagev1.SettlePartition{Partition: partitionRef(a.Partition), NodeId: req.GetFrom()}
	}
	r, err := c.do(ctx, id, what)
	return &planev1.AdoptPartitionResponse{
		Revision: uint64(r.Revision), Owner: a.Unconfirmed, MoveId: r.Value,
		Partition: wire.PartitionWithTopic(a.Partition, req.GetTopic()),
	}, err
}
