package fsm

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Reader reads one consistent state, inside Machine.Read only. What it returns is a copy unless stated.
type Reader struct{ st *state }

// Read calls fn with the present state. Nothing is applied meanwhile: fn should be short and must not
// call the machine.
func (m *Machine) Read(fn func(r Reader)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	fn(Reader{m.mu.state})
}

// Get returns what get finds in the present state.
func Get[T any](m *Machine, get func(Reader) T) (out T) {
	m.Read(func(r Reader) { out = get(r) })
	return out
}

// Revision is the state's revision.
func (r Reader) Revision() cluster.Revision { return r.st.revision }

// Level says which commands and records the controllers may use.
func (r Reader) Level() Level { return r.st.level }

// Nodes returns all nodes by id.
func (r Reader) Nodes() []cluster.Node {
	out := make([]cluster.Node, len(r.st.order))
	for i, n := range r.st.order {
		out[i] = *n
	}
	return out
}

// Node returns one node.
func (r Reader) Node(id cluster.NodeID) (cluster.Node, bool) {
	n, ok := r.st.nodes[id]
	return n, ok
}

// Owned counts the partitions that a node owns.
func (r Reader) Owned(id cluster.NodeID) int { return r.st.owned[id] }

// Outbound returns the moves with a node as source, by partition. It looks at every assignment.
func (r Reader) Outbound(id cluster.NodeID) []cluster.Assignment {
	var out []cluster.Assignment
	for a := range r.Assignments() {
		if a.Owner == id && a.Moving() {
			out = append(out, a)
		}
	}
	return out
}

// Topics returns all topics by name.
func (r Reader) Topics() []cluster.Topic {
	return slices.SortedFunc(maps.Values(r.st.topics), func(a, b cluster.Topic) int {
		return cmp.Compare(a.Name, b.Name)
	})
}

// Topic returns one topic.
func (r Reader) Topic(id cluster.TopicID) (cluster.Topic, bool) {
	t, ok := r.st.topics[id]
	return t, ok
}

// TopicByName returns one topic.
func (r Reader) TopicByName(name string) (cluster.Topic, bool) {
	id, ok := r.st.topicNames[name]
	return r.st.topics[id], ok
}

// PartitionName returns "topic/index", or the topic's id when the topic is gone.
func (r Reader) PartitionName(p cluster.PartitionID) string { return r.st.partitionName(p) }

// Assignments returns all assignments by partition, of which there may be millions: nothing is copied but what the
// caller keeps.
func (r Reader) Assignments() iter.Seq[cluster.Assignment] {
	return func(yield func(cluster.Assignment) bool) {
		for _, id := range slices.Sorted(maps.Keys(r.st.assignments)) {
			for _, a := range r.st.assignments[id] {
				if !yield(a) {
					return
				}
			}
		}
	}
}

// TopicAssignments returns a topic's assignments by index.
func (r Reader) TopicAssignments(id cluster.TopicID) []cluster.Assignment {
	return slices.Clone(r.st.assignments[id])
}

// Assignment returns one assignment.
func (r Reader) Assignment(p cluster.PartitionID) (cluster.Assignment, bool) {
	return r.st.assignment(p)
}

// Outcome returns how a move ended, while that is remembered.
func (r Reader) Outcome(p cluster.PartitionID, move cluster.MoveID) (cluster.Outcome, bool) {
	o, ok := r.st.outcomes[outcomeKey{p, move}]
	return o, ok
}

// Outcomes returns all outcomes by partition and move.
func (r Reader) Outcomes() []cluster.Outcome {
	return r.st.outcomesWhere(func(cluster.Outcome) bool { return true })
}

// RemovalBlockers says why the state machine would refuse to remove a node.
func (r Reader) RemovalBlockers(id cluster.NodeID) []cluster.Blocker {
	n, ok := r.st.nodes[id]
	if !ok {
		return nil
	}
	return r.st.removalBlockers(n)
}

// Held counts a node's copies that nobody has yet: those that were taken over by a promotion and are not salvaged, and
// all whose new owner has not opened the partition.
func (r Reader) Held(id cluster.NodeID) (unsalvaged, unopened int) {
	for k := range r.st.holding[id] {
		o := r.st.outcomes[k]
		if o.Kind == cluster.OutcomeForced {
			unsalvaged++
		}
		if !o.Opened {
			unopened++
		}
	}
	return unsalvaged, unopened
}

// Restored says whether, and from what, the state was made from a backup.
func (r Reader) Restored() cluster.Restored { return r.st.restored }

// Settings returns the live settings.
func (r Reader) Settings() cluster.Settings { return r.st.settings }

// Controllers returns all consensus members by raft id.
func (r Reader) Controllers() []cluster.Controller {
	return slices.SortedFunc(maps.Values(r.st.controllers), func(a, b cluster.Controller) int {
		return cmp.Compare(a.RaftID, b.RaftID)
	})
}

// MoveHistory returns the ended moves that are remembered, oldest first.
func (r Reader) MoveHistory() []cluster.MoveRecord {
	all, _ := r.NewestMoves(0)
	return all
}

// NewestMoves returns the newest ended moves, at most limit of them (zero: all), oldest first, and how many are
// remembered.
func (r Reader) NewestMoves(limit int) (out []cluster.MoveRecord, kept int) {
	kept = len(r.st.ended)
	from := 0
	if limit > 0 {
		from = max(0, kept-limit)
	}
	for _, e := range r.st.ended[from:] {
		out = append(out, e.record)
	}
	return out, kept
}

// Access says who may do what. The list is not to be changed.
func (r Reader) Access() cluster.Access { return r.st.access }
