package api

import (
	"context"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// ListRoutes returns the service address of each partition of a topic.
func (s *Server) ListRoutes(ctx context.Context, req *planev1.ListRoutesRequest) (*planev1.ListRoutesResponse, error) {
	name := req.GetTopic()
	if _, err := access.WatchTopics(ctx, []string{name}); err != nil {
		return nil, err
	}
	if err := cluster.ValidateTopicName(name); err != nil {
		return nil, cluster.Invalid("topic", "%v", err)
	}
	if err := s.deps.Controller.Barrier(ctx); err != nil {
		return nil, err
	}
	var err error
	res := &planev1.ListRoutesResponse{}
	s.deps.Machine.Read(func(r fsm.Reader) {
		switch t, ok := r.TopicByName(name); {
		case !ok:
			err = cluster.NoTopic(name)
		case t.Store == "":
			err = cluster.Invalid("topic", "%s is a log, which has no service: every agent serves its clients", name)
		default:
			for _, a := range r.TopicAssignments(t.ID) {
				owner, _ := r.Node(a.Owner)
				res.Routes = append(res.Routes, routeOf(a, owner, t.Store))
			}
		}
	})
	return res, err
}

// routeOf returns a partition's route. A dead owner keeps its address, because a service can outlive its agent.
func routeOf(a cluster.Assignment, owner cluster.Node, storeName string) *planev1.Route {
	route := &planev1.Route{Index: new(a.Partition.Index), NodeId: string(a.Owner)}
	switch store, listed := owner.Keeps(storeName); {
	case a.Unconfirmed:
		route.NodeId = "" // the recorded owner may never have had the partition
		route.Problem = "the owner has not been confirmed since the controllers were restored"
	case !listed:
		route.Problem = "the owner's driver does not answer its agent"
	case store.Address == "":
		route.Problem = "the owner's store publishes no address: return one from the driver's Describe, " +
			"check the agent's log, and finish any upgrade to 0.9"
	case a.Granted:
		route.Problem = "the partition is frozen for a move"
	case !a.Opened:
		route.Problem = "the owner has not opened the partition"
	default:
		route.Address = store.Address
	}
	return route
}
