package controller

import (
	"cmp"
	"context"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// RegisterNode starts the session of a new incarnation of a node.
//
// Errors: ReasonStaleIncarnation if the incarnation is not higher than the recorded one; ReasonForeignStore if the data
// directory belongs to another cluster, or another data directory has the node ID; ReasonBlocked if an agent with the
// same data directory holds a lease at another address; ReasonNoLeader.
func (c *Controller) RegisterNode(
	ctx context.Context, req *planev1.RegisterNodeRequest,
) (*planev1.RegisterNodeResponse, error) {
	if err := checkRegistration(req); err != nil {
		return nil, err
	}
	from, id := c.restored(), cluster.ClusterID(req.GetClusterId())
	if !c.related(req, from) {
		// A new controller may not have applied the restore record yet. Catch up before refusing, because the agent
		// exits on this refusal.
		if err := c.Barrier(ctx); err != nil {
			return nil, err
		}
		from = c.restored()
	}
	if !c.related(req, from) {
		return nil, cluster.Errorf(cluster.ReasonForeignStore,
			"the data directory of node %s belongs to cluster %s, but the controllers belong to cluster %s: "+
				"correct agent.controllers, or use another data_dir",
			req.GetNodeId(), id, c.cfg.ClusterID)
	}
	node := cluster.NodeID(req.GetNodeId())
	known := c.Reached(node)
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	if err := c.checkSuccession(req, c.restored()); err != nil {
		return nil, err
	}
	if err := c.behind(node, cluster.Revision(req.GetSeenRevision())); err != nil {
		return nil, err
	}
	if err := c.twin(req); err != nil {
		return nil, err
	}
	r, err := c.do(asAgent(ctx, node), "", &storagev1.RegisterNode{
		NodeId: req.GetNodeId(), StoreId: req.GetStoreId(), Incarnation: req.GetIncarnation(),
		Address: req.GetAddress(), Zone: req.GetZone(), Voter: req.GetVoter(), CapacityWeight: req.GetCapacityWeight(),
	})
	if err != nil {
		return nil, err
	}
	n, _ := c.node(node)
	c.live.Registered(n, c.now())
	c.dialSoon()
	c.wake()
	return &planev1.RegisterNodeResponse{
		Revision: uint64(r.Revision), ClusterId: string(c.cfg.ClusterID), Node: wire.NodeToProto(n),
		Predecessors: wire.RestoredToProto(from).GetPredecessors(), KnownHwms: wire.PartitionOffsetsToProto(known),
	}, nil
}

// restored returns the record of the backups that this cluster was restored from.
func (c *Controller) restored() cluster.Restored { return fsm.Get(c.machine, fsm.Reader.Restored) }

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
func (c *Controller) ClaimPartitions(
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
		for _, m := range k.GetMarkers() {
			claim.Markers = append(claim.Markers, &storagev1.ClaimMarker{
				MoveId: m.GetMoveId(), Destination: m.GetDestination(),
			})
		}
		cmd.Claims = append(cmd.Claims, claim)
	}
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	if err := c.addClaimedTopics(ctx, cmd, req); err != nil {
		return nil, err
	}
	r, err := c.do(ctx, "", cmd)
	return &planev1.ClaimPartitionsResponse{Revision: uint64(r.Revision)}, err
}

// GetAssignment returns a partition's assignment and the state of one of its moves. Any controller serves it.
func (c *Controller) GetAssignment(
	ctx context.Context, req *planev1.GetAssignmentRequest,
) (*planev1.GetAssignmentResponse, error) {
	if req.GetTopicId() == 0 {
		return nil, cluster.Invalid("topic_id", "is missing")
	}
	if err := c.Barrier(ctx); err != nil {
		return nil, err
	}
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	move := cluster.MoveID(req.GetMoveId())
	res := &planev1.GetAssignmentResponse{ClusterId: string(c.cfg.ClusterID)}
	c.machine.Read(func(r fsm.Reader) {
		res.Revision = uint64(r.Revision())
		a, ok := r.Assignment(p)
		if _, exists := r.Topic(p.Topic); !exists {
			absence := r.Absence(p.Topic)
			res.Absence = wire.AbsenceToProto(absence)
			res.UnknownTopic = absence.Fate == cluster.FateUnrecorded &&
				r.Restored().Predates(cluster.Revision(p.Topic))
		}
		if ok {
			res.Assignment = wire.AssignmentToProto(a)
			if n, ok := r.Node(a.Owner); ok {
				res.Owner = wire.NodeToProto(n)
			}
		}
		if move == 0 {
			return
		}
		if o, ended := r.Outcome(p, move); ended {
			res.MoveState, res.Outcome = planev1.MoveState_MOVE_STATE_ENDED, wire.OutcomeToProto(o)
		} else if ok && a.MoveID == move {
			res.MoveState = planev1.MoveState_MOVE_STATE_CURRENT
		} else {
			res.MoveState = planev1.MoveState_MOVE_STATE_FORGOTTEN
		}
	})
	res.Revertible = res.Outcome != nil && c.revertible(p, move)
	res.OwnerDamaged = res.Outcome != nil && c.live.Session(cluster.NodeID(res.GetAssignment().GetOwner())).Damaged(p)
	return res, nil
}
