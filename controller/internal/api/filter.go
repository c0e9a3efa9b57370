package api

import (
	"slices"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// filter selects the changes that one watcher receives. It may keep state, so each stream has its own.
type filter interface {
	// snapshot returns the watcher's part of the state as a list of changes.
	snapshot(r fsm.Reader) []cluster.Change
	// resume initializes the filter from the current state, for a watch that continues after a revision. It returns
	// false if the watch needs a snapshot instead.
	resume(r fsm.Reader, after cluster.Revision) bool
	// pass reports whether the watcher receives a change. It is called for every change, in order.
	pass(c cluster.Change) bool
}

// restored returns the restore record as a change, or nil if the cluster was never restored.
func restored(r fsm.Reader) []cluster.Change {
	if from := r.Restored(); from.Base != 0 {
		if from.Repeated() {
			// After repeated restores, a topic of any age may have been lost. Agents before 0.4 keep a missing topic's
			// data only if its ID is above From, so report From as zero.
			from.From = 0
		}
		return []cluster.Change{{Restored: &from}}
	}
	return nil
}

// nodeFilter selects the changes that one agent must act on.
type nodeFilter struct{ node cluster.NodeID }

// SeenByNode reports whether a node's watch delivers a change.
func SeenByNode(node cluster.NodeID, c cluster.Change) bool { return nodeFilter{node}.pass(c) }

func (f nodeFilter) snapshot(r fsm.Reader) []cluster.Change {
	settings := r.Settings()
	out := append(restored(r), cluster.Change{Settings: &settings})
	for _, c := range r.Controllers() {
		out = append(out, cluster.Change{Controller: &c})
	}
	for _, n := range r.Nodes() {
		out = append(out, cluster.Change{Node: &n})
	}
	for _, t := range r.Topics() {
		out = append(out, cluster.Change{Topic: &t})
	}
	for a := range r.Assignments() {
		if f.concerns(&a) {
			selected := a // copy here, so that skipped assignments are not allocated
			out = append(out, cluster.Change{Assignment: &selected})
		}
	}
	for _, o := range r.Outcomes() {
		if o.Source == f.node || o.Destination == f.node {
			out = append(out, cluster.Change{Outcome: &o})
		}
	}
	return out
}

func (nodeFilter) resume(fsm.Reader, cluster.Revision) bool { return true }

func (f nodeFilter) concerns(a *cluster.Assignment) bool {
	// Any node may hold a copy of an unconfirmed partition, and must learn that its owner is undecided.
	return a != nil && (a.Owner == f.node || a.Target == f.node || a.Unconfirmed)
}

func (f nodeFilter) pass(c cluster.Change) bool {
	switch {
	case c.Assignment != nil, c.AssignmentRemoved != nil:
		// Match the previous assignment too, so that a node learns when it loses a partition.
		return f.concerns(c.Assignment) || f.concerns(c.Before)
	case c.Outcome != nil:
		return c.Outcome.Source == f.node || c.Outcome.Destination == f.node
	case c.OutcomeRemoved != nil:
		return c.OutcomeRemoved.Source == f.node || c.OutcomeRemoved.Destination == f.node
	}
	return true
}

// routesFilter selects what a router needs: nodes, topics and assignments.
type routesFilter struct {
	names []string // empty: all topics
	ids   map[cluster.TopicID]bool
}

func newRoutesFilter(names []string) *routesFilter {
	return &routesFilter{names: names, ids: map[cluster.TopicID]bool{}}
}

func (f *routesFilter) wants(name string) bool {
	return len(f.names) == 0 || slices.Contains(f.names, name)
}

// selects reports whether the watcher receives the records of a topic.
func (f *routesFilter) selects(id cluster.TopicID) bool { return len(f.names) == 0 || f.ids[id] }

// resume returns false, which forces a snapshot, if a named topic may have been deleted since revision after. The
// filter could not pass that deletion, because the topic's former ID is no longer known.
func (f *routesFilter) resume(r fsm.Reader, after cluster.Revision) bool {
	for _, name := range f.names {
		// A topic's ID is the revision that created it.
		if t, ok := r.TopicByName(name); !ok || cluster.Revision(t.ID) > after {
			return false
		}
	}
	f.begin(r)
	return true
}

func (f *routesFilter) begin(r fsm.Reader) {
	for _, t := range r.Topics() {
		if f.wants(t.Name) {
			f.ids[t.ID] = true
		}
	}
}

func (f *routesFilter) snapshot(r fsm.Reader) []cluster.Change {
	f.begin(r)
	out := restored(r)
	for _, n := range r.Nodes() {
		out = append(out, cluster.Change{Node: &n})
	}
	for _, t := range r.Topics() {
		if !f.ids[t.ID] {
			continue
		}
		out = append(out, cluster.Change{Topic: &t})
		for _, a := range r.TopicAssignments(t.ID) {
			out = append(out, cluster.Change{Assignment: &a})
		}
	}
	return out
}

func (f *routesFilter) pass(c cluster.Change) bool {
	switch {
	case c.Node != nil, c.NodeRemoved != "":
		return true
	case c.Topic != nil:
		if f.wants(c.Topic.Name) {
			f.ids[c.Topic.ID] = true
			return true
		}
		return false
	case c.Assignment != nil:
		return f.selects(c.Assignment.Partition.Topic)
	case c.AssignmentRemoved != nil:
		return f.selects(c.AssignmentRemoved.Topic)
	case c.TopicRemoved != 0:
		return f.selects(c.TopicRemoved)
	}
	return false
}
