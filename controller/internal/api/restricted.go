package api

import (
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// restrictedFilter is the routesFilter of a caller that has grants for the named topics, but no role. Each message
// must also pass through restrict.
type restrictedFilter struct {
	*routesFilter
	// stores holds the stores of the named topics. The caller sees no other store.
	stores map[string]bool
	// nodes returns the current nodes.
	nodes func() []cluster.Node
}

func (f restrictedFilter) snapshot(r fsm.Reader) []cluster.Change {
	f.noteStores(r)
	return f.routesFilter.snapshot(r)
}

func (f restrictedFilter) resume(r fsm.Reader, after cluster.Revision) bool {
	f.noteStores(r)
	return f.routesFilter.resume(r, after)
}

func (f restrictedFilter) noteStores(r fsm.Reader) {
	for _, name := range f.names {
		if t, ok := r.TopicByName(name); ok {
			f.stores[t.Store] = true
		}
	}
}

// revealStore returns the nodes of a new topic's store, because their earlier records have omitted that store.
func (f restrictedFilter) revealStore(store string) (out []*planev1.Change) {
	if store == "" || f.stores[store] {
		return nil
	}
	f.stores[store] = true
	for _, n := range f.nodes() {
		if _, ok := n.Keeps(store); ok {
			out = append(out, wire.ChangeToProto(cluster.Change{Node: &n}))
		}
	}
	return f.restrictChanges(out)
}

func (f restrictedFilter) restrictStores(stores []*planev1.NodeStore) (out []*planev1.NodeStore) {
	for _, s := range stores {
		if f.stores[s.GetName()] {
			out = append(out, &planev1.NodeStore{Name: s.GetName(), Address: s.GetAddress()})
		}
	}
	return out
}

// restrict returns a copy of m with only the fields that a client needs to find owners. The omitted fields could reveal
// other topics, directories and operators' notes.
func (f restrictedFilter) restrict(m *planev1.WatchRoutesResponse) *planev1.WatchRoutesResponse {
	out := &planev1.WatchRoutesResponse{Revision: m.GetRevision(), Event: m.GetEvent()}
	if s := m.GetSnapshot(); s != nil {
		out.Event = &planev1.WatchRoutesResponse_Snapshot{Snapshot: &planev1.Snapshot{
			First: s.GetFirst(), Last: s.GetLast(), Changes: f.restrictChanges(s.GetChanges()),
		}}
	}
	if d := m.GetDelta(); d != nil {
		out.Event = &planev1.WatchRoutesResponse_Delta{Delta: &planev1.Delta{
			Changes: f.restrictChanges(d.GetChanges()),
		}}
	}
	return out
}

func (f restrictedFilter) restrictChanges(changes []*planev1.Change) (out []*planev1.Change) {
	for _, c := range changes {
		permitted := &planev1.Change{Change: c.GetChange()}
		switch c.GetChange().(type) {
		case *planev1.Change_Node:
			n := c.GetNode()
			permitted.Change = &planev1.Change_Node{Node: &planev1.Node{
				NodeId: n.GetNodeId(), Address: n.GetAddress(), Status: n.GetStatus(), Draining: n.GetDraining(),
				Stores: f.restrictStores(n.GetStores()),
			}}
		case *planev1.Change_Topic:
			t := c.GetTopic()
			out = append(out, f.revealStore(t.GetStore())...)
			permitted.Change = &planev1.Change_Topic{Topic: &planev1.Topic{
				TopicId: t.GetTopicId(), Name: t.GetName(), Partitions: t.GetPartitions(), Store: t.GetStore(),
			}}
		case *planev1.Change_Assignment:
			a := c.GetAssignment()
			permitted.Change = &planev1.Change_Assignment{Assignment: &planev1.Assignment{
				Partition: a.GetPartition(), Owner: a.GetOwner(), Target: a.GetTarget(), Epoch: a.GetEpoch(),
				OwnerEpoch: a.GetOwnerEpoch(), Opened: a.GetOpened(), Unconfirmed: a.GetUnconfirmed(),
				MoveId: a.GetMoveId(), Handoff: a.GetHandoff(), Granted: a.GetGranted(), MovedAt: a.GetMovedAt(),
			}}
		case *planev1.Change_NodeRemoved, *planev1.Change_TopicRemoved, *planev1.Change_AssignmentRemoved:
		default:
			continue
		}
		out = append(out, permitted)
	}
	return out
}
