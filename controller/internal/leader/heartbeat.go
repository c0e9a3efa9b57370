package leader

import (
	"context"
	"slices"

	"go.uber.org/zap"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/internal/feature"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Heartbeat renews a node's lease and records its report. It retains req, so the caller must not modify it afterwards.
// On ReasonStaleIncarnation the node must register with a new incarnation.
func (s *AgentService) Heartbeat(
	ctx context.Context, req *planev1.HeartbeatRequest,
) (*planev1.HeartbeatResponse, error) {
	arrived := s.now()
	id, inc, address := cluster.NodeID(req.GetNodeId()), cluster.Incarnation(req.GetIncarnation()), req.GetAddress()
	if err := cluster.ValidateNodeID(id); err != nil {
		return nil, err
	}
	// Invariant I10: confirm leadership after the heartbeat has arrived. An earlier confirmation would let a deposed
	// leader renew leases.
	if err := s.Confirm(ctx); err != nil {
		return nil, err
	}
	if req.GetDisplacedStoreId() != "" {
		return nil, s.noteDisplaced(ctx, req)
	}
	var n cluster.Node
	var ok bool
	beat := liveness.Heartbeat{Request: req, Arrived: arrived, Owned: map[cluster.PartitionID]cluster.Epoch{}}
	s.machine.Read(func(r fsm.Reader) {
		n, ok = r.Node(id)
		beat.Node, beat.Revision = n, r.Revision()
		beat.OwnedCount = r.Owned(id)
		beat.HighDiskPercent = r.Settings().HighDiskPercent
		for _, z := range req.GetSizes() {
			if a, found := r.Assignment(wire.PartitionFromProto(z.GetPartition())); found && a.Owner == id {
				beat.Owned[a.Partition] = a.OwnerEpoch
			}
		}
	})
	switch {
	case req.GetClusterId() != "" && req.GetClusterId() != string(s.cfg.ClusterID):
		return nil, cluster.Errorf(cluster.ReasonStaleIncarnation, "node %s is registered with cluster %s, not %s",
			id, req.GetClusterId(), s.cfg.ClusterID)
	case !ok:
		return nil, s.notAMember(id, cluster.Revision(req.GetClosedDrainRevision()))
	case n.Status != cluster.NodeAlive || n.Incarnation != inc:
		return nil, staleHeartbeat(n, inc)
	case address != "" && address != n.Address:
		return nil, cluster.Errorf(cluster.ReasonStaleIncarnation,
			"node %s registered at %s; the heartbeat is from %s", id, n.Address, address)
	}
	// Check for a rollback only after the checks above. An unregistered node may have seen the revisions of a cluster
	// restored from this one; RegisterNode handles that case.
	if err := s.checkRollback(id, cluster.Revision(req.GetSeenRevision())); err != nil {
		return nil, err
	}
	renewal, err := s.live.Renew(beat, s.now())
	if err != nil {
		return nil, err
	}
	if renewal.Replan {
		s.wake()
	}
	s.recordAgentLabels(ctx, req)
	s.recordStores(ctx, id, inc, wire.StoresFromProto(req.GetStores()))
	return &planev1.HeartbeatResponse{
		LeaseTtl:        durationpb.New(s.cfg.LeaseTTL),
		Leader:          string(s.cfg.Name),
		WantSizes:       renewal.WantSizes,
		Orders:          renewal.Orders,
		Unreachable:     report.DialFailure(s.cfg.Name, n, renewal.Contact),
		AccessVersion:   uint64(s.accessList().Version),
		ResendDeletions: !s.recordEvents(ctx, req),
		Revision:        uint64(beat.Revision),
		FeatureLevel:    uint32(s.Level()),
		Time:            timestamppb.New(faults.Wall(s.now())),
		ClockVote:       s.clockVote(),
	}, nil
}

// notAMember refuses the heartbeat of an unknown node. drain is the revision at which the node's drain began, or zero.
//
// Invariant I11: a drained agent takes this refusal for its removal, and allows its disk to be wiped. The refusal has a
// blocker, which prevents that, unless the audit log shows that the drain has ended with a removal.
func (s *AgentService) notAMember(id cluster.NodeID, drain cluster.Revision) error {
	err := cluster.NotFound("node %s is not a member: it never registered, or it was removed", id)
	var ends []cluster.Event
	if drain != 0 {
		s.machine.Read(func(r fsm.Reader) {
			ends, _, _ = r.Events(0, 0, func(e cluster.Event) bool {
				left := e.Kind == cluster.EventNodeRemoved || e.Kind == cluster.EventNodeForgotten
				return left && e.Subject == string(id) && e.Revision > drain
			})
		})
	}
	if len(ends) == 0 || ends[0].Kind != cluster.EventNodeRemoved {
		return err.By("no completed decommission is recorded")
	}
	return err
}

// clockVote returns the current vote of the hosts' clocks.
func (s *AgentService) clockVote() *planev1.ClockVote {
	now := s.now()
	switch v := s.live.Clocks(s.cfg.Name, now); {
	case v.Agreed.Known():
		return &planev1.ClockVote{Agreed: timestamppb.New(v.Agreed.At(now)), Partial: v.Partial}
	case v.Tied():
		return &planev1.ClockVote{
			Earliest: timestamppb.New(v.Earliest.At(now)), Latest: timestamppb.New(v.Latest.At(now)),
		}
	}
	return &planev1.ClockVote{}
}

// recordAgentLabels replicates the labels in a heartbeat if they have changed. A failure does not fail the heartbeat;
// the next one retries.
func (s *AgentService) recordAgentLabels(ctx context.Context, req *planev1.HeartbeatRequest) {
	if n, _ := s.node(cluster.NodeID(req.GetNodeId())); n.AgentLabels == cluster.LabelsOf(req.GetLabels()) {
		return
	}
	labels, err := cluster.NewLabels(req.GetLabels())
	if err == nil {
		_, err = s.commit(ctx, "", &storagev1.SetNodeLabels{
			NodeId: req.GetNodeId(), Labels: string(labels), AgentIncarnation: req.GetIncarnation(),
		})
	}
	if err != nil {
		s.log.Info("cannot record the node's labels yet", zap.String("node", req.GetNodeId()), zap.Error(err))
		return
	}
	s.wake()
}

// recordStores replicates the stores in a heartbeat if they have changed. A failure, for example because a controller
// is too old to support stores, does not fail the heartbeat; the next one retries.
func (s *AgentService) recordStores(
	ctx context.Context, id cluster.NodeID, inc cluster.Incarnation, stores []cluster.NodeStore,
) {
	for i := range stores {
		if !s.has(feature.PublishedAddresses) {
			stores[i].Address = ""
		}
		if !s.has(feature.WarmFits) {
			stores[i].WarmFits = ""
		}
		if !s.has(feature.KeptUnit) {
			stores[i].Units = ""
		}
		if !s.has(feature.Imports) {
			stores[i].Imports = false
		}
	}
	if n, _ := s.node(id); slices.Equal(n.Stores, stores) {
		return
	}
	_, err := s.commit(ctx, "", &storagev1.SetNodeStores{
		NodeId: string(id), Incarnation: uint64(inc), Stores: fsm.StoreRecords(stores),
	})
	if err != nil {
		s.log.Info("failed to record the node's stores, retrying", zap.String("node", string(id)), zap.Error(err))
		return
	}
	s.wake()
}
