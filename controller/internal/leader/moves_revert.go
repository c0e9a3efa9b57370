package leader

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// interruptStart tells a destination that is still starting the service to give the partition back. It returns false,
// and sends no order, if the move cannot be rolled back.
func (s *MoveService) interruptStart(o cluster.Outcome) bool {
	supported := s.live.Session(o.Source).Has(feature.AgentRollback) &&
		s.live.Session(o.Destination).Has(feature.AgentRollback)
	to, _ := s.node(o.Destination)
	if !supported || to.Status == cluster.NodeDead || !s.revertible(o.Partition, o.MoveID) {
		return false
	}
	s.live.QueueOrder(o.Source, o.Destination, &planev1.MoveOrder{
		Partition: wire.PartitionToProto(o.Partition), MoveId: uint64(o.MoveID), Interrupt: true,
	})
	return true
}

// retryFailed starts a stranded partition again where it is, or repeats a move that was rolled back. If the
// destination cannot receive partitions any more, the choice is left to the planner.
func (s *MoveService) retryFailed(ctx context.Context, req *planev1.RetryMoveRequest,
	a cluster.Assignment,
) (*planev1.RetryMoveResponse, error) {
	ref := partitionRef(a.Partition)
	var cmd proto.Message = &storagev1.ResolveFailedMove{Partition: ref, ExpectEpoch: uint64(a.Epoch)}
	to, _ := s.node(a.Failure.Destination)
	if !a.Failure.Stranded && to.Status == cluster.NodeAlive && !to.Draining && !to.Maintenance {
		again := &storagev1.SetTarget{
			Partition: ref, ExpectOwner: string(a.Owner), ExpectEpoch: uint64(a.Epoch),
			Target: string(to.ID), Reason: cluster.OperatorReason,
		}
		if t, _ := s.topicByName(req.GetTopic()); a.DirectoryOn(to.ID, t) != a.Failure.Directory {
			again.Directory = &a.Failure.Directory // an admin chose it for the failed move
		}
		cmd = again
	}
	r, err := s.commit(ctx, "", cmd)
	if err != nil {
		return nil, err
	}
	if r.Assignment != nil {
		a = *r.Assignment
	}
	return &planev1.RetryMoveResponse{Move: report.Move(a, req.GetTopic(), s.live.Session(to.ID))}, nil
}

// cancelFailed returns a stranded partition to its original copy, or dismisses a move that was rolled back.
func (s *MoveService) cancelFailed(ctx context.Context, id string, req *planev1.CancelMoveRequest,
	a cluster.Assignment,
) (*planev1.CancelMoveResponse, error) {
	f, name := a.Failure, cluster.FormatPartition(req.GetTopic(), req.GetIndex())
	owner, _ := s.node(a.Owner)
	switch {
	case f.Stranded && !req.GetAcceptLoss():
		return nil, cluster.Blocked("",
			"the failed start on %s changed the files of %s: returning to the original copy "+
				"on %s drops any writes that %[1]s accepted (override: --accept-loss)", f.Destination, name, f.Source)
	case !f.Stranded && owner.Evacuating:
		return nil, cluster.Blocked("", "%s is back on %s, whose evacuation would move it again: pick a node with "+
			`"cluster move start %[1]s --to NODE", or run "cluster maintenance stop %[2]s" first`, name, a.Owner)
	case !f.Stranded && owner.Draining:
		return nil, cluster.Blocked("", "%s is back on %s, whose drain would move it again: pick a node with "+
			`"cluster move start %[1]s --to NODE", or run "cluster decommission %[2]s --cancel" first`, name, a.Owner)
	}
	r, err := s.commit(ctx, id, &storagev1.ResolveFailedMove{
		Partition: partitionRef(a.Partition), ExpectEpoch: uint64(a.Epoch), Revert: f.Stranded,
	})
	outcome := wire.OutcomeToProto(cluster.Outcome{
		Partition: a.Partition, MoveID: f.MoveID, Kind: cluster.OutcomeCancelled,
		Source: f.Source, Destination: f.Destination,
	})
	return &planev1.CancelMoveResponse{Revision: uint64(r.Revision), Cancelled: true, Outcome: outcome}, err
}
