package nodeagent

import (
	"context"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer"
)

// Moves are the two sides of a node's moves, and what the node tells them.
type Moves struct {
	Source *transfer.Source
	Mover  *transfer.Mover
}

// News picks what a fold of the view has brought for moves to and from a node with a data directory. It reads the view
// alone.
func (m Moves) News(
	v *View, reset bool, changes []cluster.Change, self cluster.NodeID, id cluster.StoreID,
) []cluster.Change {
	me, known := v.Nodes[self]
	foreign := known && me.StoreID != id // another host has this node's id, as which this one is refused
	var first, then []cluster.Change     // nodes first: a move that an assignment begins needs its source's address
	if reset {
		set := v.Settings
		first, then = append(first, cluster.Change{Settings: &set}), m.Absent(v)
	}
	for _, c := range changes {
		switch {
		case c.Settings != nil, c.Node != nil:
			first = append(first, c)
		// else what it says of owner and move is a backup's
		case c.AssignmentRemoved != nil, c.Assignment != nil && !foreign && !c.Assignment.Unconfirmed:
			then = append(then, c)
		}
	}
	return append(first, then...)
}

// Absent removes the partitions that a side of a move works on and the view does not have: after a snapshot, and when
// journaled moves are taken up, since a watch that goes on from the cached view tells of no earlier deletion.
func (m Moves) Absent(v *View) (out []cluster.Change) {
	add := func(p cluster.PartitionID) {
		if _, there := v.Assignments[p]; !there {
			out = append(out, cluster.Change{AssignmentRemoved: &p})
		}
	}
	for _, x := range m.Mover.Progress() {
		add(x.Partition)
	}
	for _, x := range m.Source.Marked() {
		add(x.Partition)
	}
	return out
}

// Tell passes news on. Both sides ask the cluster before they act on a partition that is gone.
func (m Moves) Tell(news []cluster.Change) {
	for _, c := range news {
		switch {
		case c.Settings != nil:
			m.Mover.SetSettings(*c.Settings)
		case c.Node != nil:
			m.Mover.ObserveNode(*c.Node)
		case c.Assignment != nil:
			m.Mover.Observe(*c.Assignment)
			m.Source.Observe(*c.Assignment)
		case c.AssignmentRemoved != nil:
			m.Mover.ObserveRemoved(*c.AssignmentRemoved)
			m.Source.ObserveRemoved(*c.AssignmentRemoved)
		}
	}
}

// Fence freezes every marked partition. Those that self owns, by a view that is confirmed, are opened for reading.
func (m Moves) Fence(
	ctx context.Context, self cluster.NodeID, assignment func(cluster.PartitionID) (cluster.Assignment, bool),
) error {
	return m.Source.Fence(ctx, func(p cluster.PartitionID) (cluster.Epoch, bool) {
		a, ok := assignment(p)
		return a.OwnerEpoch, ok && a.Owner == self && !a.Unconfirmed
	})
}

// Situation completes what the view says of a partition by what moves have to do with it.
func (m Moves) Situation(s Situation) Situation {
	for _, x := range m.Source.MarkersOf(s.Partition) {
		s.Marked = append(s.Marked, x.Identity)
	}
	// A marker's own side reports its move.
	s.Cancelled = slices.DeleteFunc(s.Cancelled, func(id cluster.MoveID) bool {
		return m.Source.Began(s.Partition, id)
	})
	if s.Adopted != 0 && m.Source.Began(s.Partition, s.Adopted) {
		s.Adopted = 0
	}
	s.Busy = m.Mover.Busy(s.Partition)
	return s
}
