package leader

import (
	"context"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// RestartPartition has the owner of a store's partition restart its service, and returns once that serves again.
//
// Errors: ReasonNotFound; ReasonInvalid for a log; ReasonBlocked if the partition is moving, its owner is unavailable
// or too old, or the service does not stop or start.
func (s *DirectoryService) RestartPartition(
	ctx context.Context, req *planev1.RestartPartitionRequest,
) (*planev1.RestartPartitionResponse, error) {
	id, bad := requestID(ctx, req)
	a, err := s.confirmedPartition(ctx, req, bad)
	if err != nil {
		return nil, err
	}
	var t cluster.Topic
	s.machine.Read(func(r fsm.Reader) { t, _ = r.Topic(a.Partition.Topic) })
	if t.Store == "" {
		return nil, cluster.Invalid("topic", "%s is a log topic, so it has no service to restart", req.GetTopic())
	}
	name := cluster.FormatPartition(req.GetTopic(), req.GetIndex())
	owner, _ := s.node(a.Owner)
	if why := s.notReadyReason(a, owner); why != "" {
		return nil, cluster.Blocked(why, "partition %s can't be restarted: %s", name, why)
	}
	s.log.Info("restarting a service", zap.String("partition", name), zap.String("node", string(a.Owner)))
	res, err := s.cfg.Agent(owner.Address).Restart(ctx, &nodev1.RestartRequest{
		Store: t.Store, TopicId: uint64(t.ID), Index: a.Partition.Index, RequestId: id,
	})
	if connect.CodeOf(err) == connect.CodeUnimplemented {
		return nil, cluster.Blocked("node "+string(a.Owner), "node %s runs an older version, which cannot restart a "+
			"service: upgrade it, or stop the service on that host so that the agent starts it again", a.Owner)
	}
	if err != nil {
		return nil, agentError(ctx, owner, err)
	}
	return &planev1.RestartPartitionResponse{
		NodeId: string(a.Owner), Duration: res.GetDuration(), WasDown: res.GetWasDown(),
	}, nil
}
