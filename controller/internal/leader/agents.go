package leader

import (
	"cmp"
	"context"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// AgentService serves the agents' sessions: registration, heartbeats, and claims after a restore.
type AgentService struct {
	*core
}

// RegisterNode starts the session of a new incarnation of a node.
//
// Errors: ReasonStaleIncarnation if the incarnation is not higher than the recorded one; ReasonForeignStore if the data
// directory belongs to another cluster, another data directory has the node ID, or another process answers at the
// node's address; ReasonBlocked if another process holds the node's lease; ReasonNoLeader.
func (s *AgentService) RegisterNode(
	ctx context.Context, req *planev1.RegisterNodeRequest,
) (*planev1.RegisterNodeResponse, error) {
	if err := checkRegistration(req); err != nil {
		return nil, err
	}
	from, id := s.restored(), cluster.ClusterID(req.GetClusterId())
	if !s.isRelatedCluster(req, from) {
		// A new controller may not have applied the restore record yet. Catch up before refusing, because the agent
		// exits on this refusal.
		if err := s.Barrier(ctx); err != nil {
			return nil, err
		}
		from = s.restored()
	}
	if !s.isRelatedCluster(req, from) {
		return nil, cluster.Errorf(cluster.ReasonForeignStore,
			"the data directory of node %s belongs to cluster %s, but the controllers belong to cluster %s: "+
				"correct agent.controllers, or use another data_dir",
			req.GetNodeId(), id, s.cfg.ClusterID)
	}
	node := cluster.NodeID(req.GetNodeId())
	known := s.Watermarks(node)
	if err := s.Confirm(ctx); err != nil {
		return nil, err
	}
	if err := s.checkSuccession(req, s.restored()); err != nil {
		return nil, err
	}
	if err := s.checkRollback(node, cluster.Revision(req.GetSeenRevision())); err != nil {
		return nil, err
	}
	if err := s.checkProcess(ctx, req); err != nil {
		return nil, err
	}
	r, err := s.commit(asAgent(ctx, node), "", &storagev1.RegisterNode{
		NodeId: req.GetNodeId(), StoreId: req.GetStoreId(), Incarnation: req.GetIncarnation(),
		Address: req.GetAddress(), Zone: req.GetZone(), Voter: req.GetVoter(), CapacityWeight: req.GetCapacityWeight(),
	})
	n, _ := s.node(node)
	if cluster.ReasonOf(err) == cluster.ReasonForeignStore && n.Address == req.GetAddress() {
		s.live.NoteRefusal(n, "its agent was started with an empty or different data directory, and has exited: "+
			"check that its disk is mounted")
	}
	if err != nil {
		return nil, err
	}
	s.live.NoteRefusal(n, "")
	s.live.DropRival(locate(ctx, node, req.GetProcess()))
	var generation uint64
	s.machine.Read(func(r fsm.Reader) { generation = r.Generation(node) })
	s.live.Registered(n, s.now())
	s.dialSoon()
	s.wake()
	return &planev1.RegisterNodeResponse{
		Revision: uint64(r.Revision), ClusterId: string(s.cfg.ClusterID), Node: wire.NodeToProto(n),
		Predecessors: wire.RestoredToProto(from).GetPredecessors(), KnownHwms: wire.PartitionOffsetsToProto(known),
		Generation: generation,
	}, nil
}

func checkRegistration(req *planev1.RegisterNodeRequest) error {
	if err := cluster.ValidateNodeID(cluster.NodeID(req.GetNodeId())); err != nil {
		return err
	}
	switch {
	case req.GetStoreId() == "":
		return cluster.Invalid("store_id", "is missing")
	case req.GetIncarnation() == 0:
		return cluster.Invalid("incarnation", "must be at least 1")
	case req.GetCapacityWeight() > cluster.MaxWeight:
		return cluster.Invalid("capacity_weight", "must be 1 to %d, is %d", cluster.MaxWeight, req.GetCapacityWeight())
	}
	if req.GetVoter() != "" {
		if err := cluster.ValidateControllerName(cluster.ControllerName(req.GetVoter())); err != nil {
			return cluster.Invalid("voter", "%v", err)
		}
	}
	return cmp.Or(checkStore(req.GetStoreId()), checkText("zone", req.GetZone(), maxZone),
		checkAddress(req.GetAddress()))
}

// asAgent attributes the commands proposed with ctx to a node's agent.
func asAgent(ctx context.Context, id cluster.NodeID) context.Context {
	a, _ := ActorOf(ctx)
	a.Kind, a.Name = cluster.ActorAgent, string(id)
	return WithActor(ctx, a)
}

// maxClaims bounds the claims, and the topics, in one ClaimPartitions request.
const maxClaims = 1000

// ClaimPartitions records which copies a node holds, after a restore.
func (s *AgentService) ClaimPartitions(
	ctx context.Context, req *planev1.ClaimPartitionsRequest,
) (*planev1.ClaimPartitionsResponse, error) {
	if err := cluster.ValidateNodeID(cluster.NodeID(req.GetNodeId())); err != nil {
		return nil, err
	}
	if len(req.GetClaims()) > maxClaims || len(req.GetTopics())+len(req.GetRetentions()) > maxClaims {
		return nil, cluster.Invalid("claims", "must be at most %d claims and topics in one part, are %d and %d",
			maxClaims, len(req.GetClaims()), len(req.GetTopics())+len(req.GetRetentions()))
	}
	cmd := &storagev1.ClaimPartitions{NodeId: req.GetNodeId(), Incarnation: req.GetIncarnation(), Last: req.GetLast()}
	for _, k := range req.GetClaims() {
		claim := &storagev1.ClaimRecord{
			TopicId: k.GetPartition().GetTopicId(), Index: k.GetPartition().GetIndex(), NodeId: req.GetNodeId(),
			Identity: k.GetIdentity(), Active: k.GetActive(), Forced: k.GetForced(),
		}
		if s.has(feature.ServedClaims) {
			claim.OpenedEpoch, claim.TopicRemoved = k.GetOpenedEpoch(), k.GetTopicRemoved()
		}
		for _, m := range k.GetMarkers() {
			claim.Markers = append(claim.Markers, &storagev1.ClaimMarker{
				MoveId: m.GetMoveId(), Destination: m.GetDestination(),
				Served: m.GetServed() && s.has(feature.ServedClaims),
			})
		}
		cmd.Claims = append(cmd.Claims, claim)
	}
	if err := s.Confirm(ctx); err != nil {
		return nil, err
	}
	if err := s.addClaimedTopics(ctx, cmd, req); err != nil {
		return nil, err
	}
	r, err := s.commit(ctx, "", cmd)
	return &planev1.ClaimPartitionsResponse{Revision: uint64(r.Revision)}, err
}

// Watermarks returns the high watermarks that a node has reported for partitions whose owner has not changed since. A
// restarted node compares the watermarks with the local logs to detect a rolled-back disk.
func (s *AgentService) Watermarks(id cluster.NodeID) []cluster.PartitionOffset {
	return s.live.Watermarks(id)
}
