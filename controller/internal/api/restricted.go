package api

import (
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// restrictedFilter is the routesFilter of a caller that has grants for the named topics, but no role. It does not pass
// the removals of other topics.
type restrictedFilter struct{ *routesFilter }

// resume returns false, which forces a snapshot, if a named topic may have been deleted since revision after. The
// filter could not pass that deletion, because the topic's former ID is no longer known.
func (f restrictedFilter) resume(r fsm.Reader, after cluster.Revision) bool {
	for _, name := range f.names {
		// A topic's ID is the revision that created it.
		if t, ok := r.TopicByName(name); !ok || cluster.Revision(t.ID) > after {
			return false
		}
	}
	return f.routesFilter.resume(r, after)
}

func (f restrictedFilter) pass(c cluster.Change) bool {
	switch {
	case c.TopicRemoved != 0:
		return f.ids[c.TopicRemoved]
	case c.AssignmentRemoved != nil:
		return f.ids[c.AssignmentRemoved.Topic]
	}
	return f.routesFilter.pass(c)
}

// restrict returns a copy of m with only the fields that a client needs to find agents. The omitted fields could reveal
// other topics, directories and operators' notes.
func restrict(m *planev1.WatchRoutesResponse) *planev1.WatchRoutesResponse {
	out := &planev1.WatchRoutesResponse{Revision: m.GetRevision(), Event: m.GetEvent()}
	if s := m.GetSnapshot(); s != nil {
		out.Event = &planev1.WatchRoutesResponse_Snapshot{Snapshot: &planev1.Snapshot{
			First: s.GetFirst(), Last: s.GetLast(), Changes: restrictChanges(s.GetChanges()),
		}}
	}
	if d := m.GetDelta(); d != nil {
		out.Event = &planev1.WatchRoutesResponse_Delta{Delta: &planev1.Delta{Changes: restrictChanges(d.GetChanges())}}
	}
	return out
}

func restrictChanges(changes []*planev1.Change) (out []*planev1.Change) {
	for _, c := range changes {
		permitted := &planev1.Change{Change: c.GetChange()}
		switch c.GetChange().(type) {
		case *planev1.Change_Node:
			n := c.GetNode()
			permitted.Change = &planev1.Change_Node{Node: &planev1.Node{
				NodeId: n.GetNodeId(), Address: n.GetAddress(), Status: n.GetStatus(), Draining: n.GetDraining(),
			}}
		case *planev1.Change_Topic:
			t := c.GetTopic()
			permitted.Change = &planev1.Change_Topic{Topic: &planev1.Topic{
				TopicId: t.GetTopicId(), Name: t.GetName(), Partitions: t.GetPartitions(), Store: t.GetStore(),
			}}
		case *planev1.Change_Assignment:
			a := c.GetAssignment()
			permitted.Change = &planev1.Change_Assignment{Assignment: &planev1.Assignment{
				Partition: a.GetPartition(), Owner: a.GetOwner(), Target: a.GetTarget(), Epoch: a.GetEpoch(),
			}}
		case *planev1.Change_NodeRemoved, *planev1.Change_TopicRemoved, *planev1.Change_AssignmentRemoved:
		default:
			continue
		}
		out = append(out, permitted)
	}
	return out
}
