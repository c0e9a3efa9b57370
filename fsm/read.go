package fsm

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Reader is a consistent view of the state. It is valid only inside Machine.Read. Its results are copies unless noted.
type Reader struct{ st *state }

// Read calls fn with the current state. It blocks Apply, so fn should be short and must not call the machine.
func (m *Machine) Read(fn func(r Reader)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	fn(Reader{m.mu.state})
}

// Get calls get with the current state and returns its result. See Machine.Read.
func Get[T any](m *Machine, get func(Reader) T) (out T) {
	m.Read(func(r Reader) { out = get(r) })
	return out
}

// Revision is the state's revision.
func (r Reader) Revision() cluster.Revision { return r.st.revision }

// Applied reports whether the command with this request ID has been applied, so that a retry returns its result.
func (r Reader) Applied(requestID string) bool {
	_, ok := r.st.duplicateResult(requestID)
	return ok
}

// Level returns the feature level that the controllers may use.
func (r Reader) Level() Level { return r.st.level }

// Nodes returns all nodes, sorted by id.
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

// Outbound returns the moves whose source is the node, sorted by partition. It scans all assignments.
func (r Reader) Outbound(id cluster.NodeID) []cluster.Assignment {
	var out []cluster.Assignment
	for a := range r.Assignments() {
		if a.Owner == id && a.Moving() {
			out = append(out, a)
		}
	}
	return out
}

// Topics returns all topics, sorted by name.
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

// Assignments iterates over all assignments in partition order. There may be millions, so it does not build a slice.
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

// TopicAssignments returns a topic's assignments, sorted by index.
func (r Reader) TopicAssignments(id cluster.TopicID) []cluster.Assignment {
	return slices.Clone(r.st.assignments[id])
}

// Assignment returns one assignment.
func (r Reader) Assignment(p cluster.PartitionID) (cluster.Assignment, bool) {
	return r.st.assignment(p)
}

// Outcome returns how a move ended, if that is still recorded.
func (r Reader) Outcome(p cluster.PartitionID, move cluster.MoveID) (cluster.Outcome, bool) {
	o, ok := r.st.outcomes[outcomeKey{p, move}]
	return o, ok
}

// Outcomes returns all outcomes, sorted by partition and move.
func (r Reader) Outcomes() []cluster.Outcome {
	return r.st.outcomesWhere(func(cluster.Outcome) bool { return true })
}

// RemovalBlockers returns the reasons why the state machine would refuse to remove a node.
func (r Reader) RemovalBlockers(id cluster.NodeID) []cluster.Blocker {
	n, ok := r.st.nodes[id]
	if !ok {
		return nil
	}
	return r.st.removalBlockers(n)
}

// Held counts the copies that a node must keep because they may hold the only version of some records: those not yet
// salvaged after a forced promotion, and those whose new owner has not opened the partition.
func (r Reader) Held(id cluster.NodeID) (unsalvaged, unopened int) {
	for k := range r.st.blockingOutcomes[id] {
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

// ReplacedCopies returns the assignments of the services among Held's unsalvaged copies, in order. A service's files
// cannot be salvaged, so they stay until an operator discards them.
func (r Reader) ReplacedCopies(id cluster.NodeID) (out []cluster.Assignment) {
	for _, o := range r.st.outcomesIn(r.st.blockingOutcomes[id]) {
		if o.Kind == cluster.OutcomeForced && r.st.topics[o.Partition.Topic].Store != "" {
			a, _ := r.st.assignment(o.Partition)
			out = append(out, a)
		}
	}
	return out
}

// Restored describes the backup that the state was restored from. It is zero if there was no restore.
func (r Reader) Restored() cluster.Restored { return r.st.restored }

// Settings returns the live settings.
func (r Reader) Settings() cluster.Settings { return r.st.settings }

// Controllers returns all consensus members, sorted by raft id.
func (r Reader) Controllers() []cluster.Controller {
	return slices.SortedFunc(maps.Values(r.st.controllers), func(a, b cluster.Controller) int {
		return cmp.Compare(a.RaftID, b.RaftID)
	})
}

// MoveHistory returns the retained ended moves, oldest first.
func (r Reader) MoveHistory() []cluster.MoveRecord {
	all, _ := r.NewestMoves(0)
	return all
}

// NewestMoves returns the last limit ended moves, oldest first, and how many are retained in total. A zero limit
// returns all.
func (r Reader) NewestMoves(limit int) (out []cluster.MoveRecord, total int) {
	total = len(r.st.ended)
	from := 0
	if limit > 0 {
		from = max(0, total-limit)
	}
	for _, e := range r.st.ended[from:] {
		out = append(out, e.record)
	}
	return out, total
}

// MovesEndedAfter yields the retained moves that ended after a revision, newest first.
func (r Reader) MovesEndedAfter(revision cluster.Revision) iter.Seq[cluster.MoveRecord] {
	return func(yield func(cluster.MoveRecord) bool) {
		for _, e := range slices.Backward(r.st.ended) {
			if e.revision <= revision || !yield(e.record) {
				return
			}
		}
	}
}

// Access returns the access list. The caller must not modify it.
func (r Reader) Access() cluster.Access { return r.st.access }
