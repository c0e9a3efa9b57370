package cluster

import "time"

// Change is one effect of a command on one record. Apart from Before, exactly one field is set. A revision carries all
// changes of its command.
//
// To apply a change, replace the record that has the same key, or delete it for a removal.
type Change struct {
	Node        *Node
	NodeRemoved NodeID

	Topic        *Topic
	TopicRemoved TopicID

	Assignment *Assignment
	// Before is the assignment that Assignment replaced, or that AssignmentRemoved removed; nil when
	// it was created. Watches filter by it.
	Before            *Assignment
	AssignmentRemoved *PartitionID

	Outcome        *Outcome
	OutcomeRemoved *OutcomeKey

	Settings *Settings

	Controller        *Controller
	ControllerRemoved ControllerName

	// Restored appears only in snapshots, because it never changes.
	Restored *Restored
}

// Of returns the partition whose assignment or outcome changed, or false for any other change.
func (c Change) Of() (PartitionID, bool) {
	switch {
	case c.Assignment != nil:
		return c.Assignment.Partition, true
	case c.AssignmentRemoved != nil:
		return *c.AssignmentRemoved, true
	case c.Outcome != nil:
		return c.Outcome.Partition, true
	case c.OutcomeRemoved != nil:
		return c.OutcomeRemoved.Partition, true
	}
	return PartitionID{}, false
}

// Restored describes the restore of the cluster's state from a backup. The zero value means that there was none.
type Restored struct {
	// From is the backup's revision. Base is this cluster's first revision.
	From, Base Revision
	// Predecessors are the clusters that this one was restored from, oldest first.
	Predecessors []ClusterID
	At           time.Time
}

// Unknown reports whether an id may have been issued between the backup and the restore. The absence of such an id from
// the state proves nothing.
func (r Restored) Unknown(id Revision) bool { return id > r.From && id < r.Base }

// OutcomeKey names an outcome record. Source and Destination repeat the record's, so that watches
// can filter its removal.
type OutcomeKey struct {
	Partition   PartitionID
	MoveID      MoveID
	Source      NodeID
	Destination NodeID
}

// RevisionChanges holds all changes of one revision, in a deterministic order.
type RevisionChanges struct {
	Revision Revision
	Changes  []Change
}
