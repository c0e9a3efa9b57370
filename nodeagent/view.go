package nodeagent

import (
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// View is one node's copy of the cluster state, built from its watch. A view may lag the replicated state, and
// therefore never justifies deleting data (I9). The zero value is an empty view at revision zero. A View is not safe
// for concurrent use.
type View struct {
	// Revision is the last applied revision. At startup it comes from the cached view.
	Revision    cluster.Revision
	Nodes       map[cluster.NodeID]cluster.Node
	Topics      map[cluster.TopicID]cluster.Topic
	Assignments map[cluster.PartitionID]cluster.Assignment
	Outcomes    map[cluster.PartitionID]map[cluster.MoveID]cluster.Outcome
	Controllers map[cluster.ControllerName]cluster.Controller
	Settings    cluster.Settings
	// Restored describes the backup that the controllers were restored from, if any.
	Restored cluster.Restored

	// Unlisted marks the Topics that restored controllers lack and that this node has not seen removed.
	Unlisted map[cluster.TopicID]bool
}

// NewView returns an empty view with default settings.
func NewView() *View {
	return &View{
		Nodes:       map[cluster.NodeID]cluster.Node{},
		Topics:      map[cluster.TopicID]cluster.Topic{},
		Assignments: map[cluster.PartitionID]cluster.Assignment{},
		Outcomes:    map[cluster.PartitionID]map[cluster.MoveID]cluster.Outcome{},
		Controllers: map[cluster.ControllerName]cluster.Controller{},
		Settings:    cluster.DefaultSettings(),
	}
}

// Fold applies one complete revision, or a full snapshot if reset is set. It ignores input older than the view and
// returns false, so a lagging controller cannot roll the view back.
func (v *View) Fold(reset bool, rev cluster.Revision, changes []cluster.Change) bool {
	switch {
	case reset && rev < v.Revision, !reset && rev <= v.Revision:
		return false
	case reset:
		topics := v.Topics
		*v = *NewView()
		defer v.keepUnlisted(topics)
	}
	v.Revision = rev
	for _, c := range changes {
		v.fold(c)
	}
	return true
}

// keepUnlisted retains the topics that a restore may have lost. This node may hold the only record of them.
func (v *View) keepUnlisted(topics map[cluster.TopicID]cluster.Topic) {
	for id, topic := range topics {
		if _, ok := v.Topics[id]; !ok && v.Restored.Predates(cluster.Revision(id)) {
			v.Remember(topic)
		}
	}
}

// Remember adds or updates a topic from the node's own records.
func (v *View) Remember(t cluster.Topic) {
	if _, ok := v.Topics[t.ID]; !ok && v.Restored.Predates(cluster.Revision(t.ID)) {
		if v.Unlisted == nil {
			v.Unlisted = map[cluster.TopicID]bool{}
		}
		v.Unlisted[t.ID] = true
	}
	v.Topics[t.ID] = t
}

// Lists reports whether the controllers have a topic, as of the view's revision.
func (v *View) Lists(id cluster.TopicID) bool {
	_, ok := v.Topics[id]
	return ok && !v.Unlisted[id]
}

// Forget removes an unlisted topic from the view, and returns false for any other topic. Call Forget only once the
// topic is known to have been removed from the cluster.
func (v *View) Forget(id cluster.TopicID) bool {
	if !v.Unlisted[id] {
		return false
	}
	v.fold(cluster.Change{TopicRemoved: id})
	return true
}

func (v *View) listedTopics() (out []cluster.Topic) {
	for id, t := range v.Topics {
		if !v.Unlisted[id] {
			out = append(out, t)
		}
	}
	return out
}

func (v *View) fold(c cluster.Change) {
	switch {
	case c.Node != nil:
		v.Nodes[c.Node.ID] = *c.Node
	case c.NodeRemoved != "":
		delete(v.Nodes, c.NodeRemoved)
	case c.Topic != nil:
		v.Topics[c.Topic.ID] = *c.Topic
		delete(v.Unlisted, c.Topic.ID)
	case c.TopicRemoved != 0:
		delete(v.Topics, c.TopicRemoved)
		delete(v.Unlisted, c.TopicRemoved)
	case c.Assignment != nil:
		v.Assignments[c.Assignment.Partition] = *c.Assignment
	case c.AssignmentRemoved != nil:
		delete(v.Assignments, *c.AssignmentRemoved)
	case c.Outcome != nil:
		of := v.Outcomes[c.Outcome.Partition]
		if of == nil {
			of = map[cluster.MoveID]cluster.Outcome{}
			v.Outcomes[c.Outcome.Partition] = of
		}
		of[c.Outcome.MoveID] = *c.Outcome
	case c.OutcomeRemoved != nil:
		of := v.Outcomes[c.OutcomeRemoved.Partition]
		if delete(of, c.OutcomeRemoved.MoveID); len(of) == 0 {
			delete(v.Outcomes, c.OutcomeRemoved.Partition)
		}
	case c.Settings != nil:
		v.Settings = *c.Settings
	case c.Controller != nil:
		v.Controllers[c.Controller.Name] = *c.Controller
	case c.ControllerRemoved != "":
		delete(v.Controllers, c.ControllerRemoved)
	case c.Restored != nil:
		v.Restored = *c.Restored
	}
}

// ControllerAddresses returns the controllers' addresses, sorted.
func (v *View) ControllerAddresses() []string {
	var out []string
	for _, c := range v.Controllers {
		if c.Address != "" {
			out = append(out, c.Address)
		}
	}
	slices.Sort(out)
	return out
}

// Arrived reports whether the view contains an outcome that made node the owner of p.
func (v *View) Arrived(p cluster.PartitionID, node cluster.NodeID) bool {
	for _, o := range v.Outcomes[p] {
		if o.Destination == node && o.Kind != cluster.OutcomeCancelled {
			return true
		}
	}
	return false
}

// Adopted returns the latest forced move of p away from node, or zero. If node has no marker for that move, it is an
// operator's request to salvage the node's copy into the topic.
func (v *View) Adopted(p cluster.PartitionID, node cluster.NodeID) cluster.MoveID {
	var latest cluster.MoveID
	for _, o := range v.Outcomes[p] {
		if o.Source == node && o.Kind == cluster.OutcomeForced {
			latest = max(latest, o.MoveID)
		}
	}
	return latest
}

// lastFlip returns the move that made node the current owner of p, while that move's source still keeps its copy.
func (v *View) lastFlip(p cluster.PartitionID, node cluster.NodeID) (cluster.Outcome, bool) {
	for _, o := range v.Outcomes[p] {
		if o.Kind == cluster.OutcomeFlipped && o.Destination == node && o.Epoch == v.Assignments[p].OwnerEpoch {
			return o, true
		}
	}
	return cluster.Outcome{}, false
}

// Cancelled returns the cancelled moves of p away from node, sorted.
func (v *View) Cancelled(p cluster.PartitionID, node cluster.NodeID) []cluster.MoveID {
	var out []cluster.MoveID
	for _, o := range v.Outcomes[p] {
		if o.Source == node && o.Kind == cluster.OutcomeCancelled {
			out = append(out, o.MoveID)
		}
	}
	slices.Sort(out)
	return out
}

// Situation returns the part of a partition's Situation that comes from the view.
func (v *View) Situation(self cluster.NodeID, p cluster.PartitionID) Situation {
	s := Situation{
		Self: self, Partition: p, Adopted: v.Adopted(p, self), Arrived: v.Arrived(p, self),
		Cancelled: v.Cancelled(p, self), Restored: v.Restored,
	}
	if outcomes := v.Outcomes[p]; len(outcomes) > 0 { // the iterator allocates, also for an empty map
		s.ended = slices.Sorted(maps.Keys(outcomes))
	}
	if a, ok := v.Assignments[p]; ok {
		s.Assignment = &a
	}
	if o, ok := v.lastFlip(p, self); ok {
		s.KeptBy = o.Source
	}
	topic, ok := v.Topics[p.Topic]
	s.Topic, s.Service, s.topicName = ok, topic.Store != "", topic.Name
	s.Unknown = s.Assignment == nil && v.Unlisted[p.Topic]
	if s.Unknown {
		for id, other := range v.Topics {
			if other.Name == topic.Name && !v.Unlisted[id] {
				s.Nameless = topic.Name
			}
		}
	}
	if s.Assignment == nil && ok && p.Index >= topic.Partitions && v.Restored.Predates(cluster.Revision(p.Topic)) {
		s.Unknown = true // it was added after the backup
	}
	return s
}

// Owned returns the partitions that node owns, in order.
func (v *View) Owned(node cluster.NodeID) []cluster.Assignment {
	var out []cluster.Assignment
	for _, a := range v.Assignments {
		if a.Owner == node {
			out = append(out, a)
		}
	}
	slices.SortFunc(out, func(a, b cluster.Assignment) int { return a.Partition.Compare(b.Partition) })
	return out
}

// PartitionName returns "topic/index", or the numeric ID if the topic is unknown.
func (v *View) PartitionName(p cluster.PartitionID) string {
	if t, ok := v.Topics[p.Topic]; ok {
		return cluster.FormatPartition(t.Name, p.Index)
	}
	return p.String()
}
