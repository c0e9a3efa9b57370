package leader

import (
	"context"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// GetMember returns one node with its latest report.
func (s *NodeService) GetMember(
	ctx context.Context, req *planev1.GetMemberRequest,
) (*planev1.GetMemberResponse, error) {
	if err := s.Confirm(ctx, CheckNode("id", req.GetId())); err != nil {
		return nil, err
	}
	id := cluster.NodeID(req.GetId())
	snap := s.snapshot(fsm.Get(s.machine, func(r fsm.Reader) snapshot.State { return ofMember(r, id) }))
	member := report.Member(snap, id)
	if member == nil {
		return nil, cluster.NoNode(id)
	}
	return &planev1.GetMemberResponse{Revision: uint64(snap.Revision), Member: member}, nil
}

// ofMember copies what report.Member needs for one node.
func ofMember(r fsm.Reader, id cluster.NodeID) snapshot.State {
	return snapshot.UnsettledOrOn(r, []cluster.NodeID{id})
}

// GetDecommission returns the state of a node's latest decommission. The audit log supplies the outcome, because a
// cancelled drain leaves no trace in the node's record and a finished one deletes it.
func (s *NodeService) GetDecommission(
	ctx context.Context, req *planev1.GetDecommissionRequest,
) (*planev1.GetDecommissionResponse, error) {
	if err := s.Confirm(ctx, CheckNode("id", req.GetId())); err != nil {
		return nil, err
	}
	id := cluster.NodeID(req.GetId())
	var state snapshot.State
	var events []cluster.Event
	// Use a single read: a removed node must always be seen together with the removal event.
	s.machine.Read(func(r fsm.Reader) {
		state = ofMember(r, id)
		events, _, _ = r.Events(0, 0, func(e cluster.Event) bool { return report.ConcernsDecommission(e, id) })
	})
	return report.Decommission(s.snapshot(state), id, events)
}
