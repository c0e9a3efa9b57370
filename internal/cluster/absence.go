package cluster

import (
	"fmt"
	"time"
)

// TopicFate records why a topic does not exist. Its values are those of the API.
type TopicFate uint8

// The values of TopicFate.
const (
	// FateUnrecorded means that nothing proves a deletion: a restore lost the topic, or its tombstone has expired.
	FateUnrecorded TopicFate = iota
	// FateDeleted means that a tombstone records the deletion.
	FateDeleted
	// FateReleased means that a tombstone records that the topic was released with its files.
	FateReleased
	// FatePresumedDeleted means that the topic predates tombstones, in a cluster that was never restored.
	FatePresumedDeleted
)

// Absence describes the fate of a topic that does not exist. The zero value allows no deletion.
type Absence struct {
	Fate TopicFate
	// Name, CreatedAt and Revision come from the tombstone, if there is one. Revision removed the topic.
	Name      string
	CreatedAt time.Time
	Revision  Revision
	// HistorySince is the revision at which a released topic was created, or a partition of it was last replaced. It
	// is zero if the release did not record that.
	HistorySince Revision
	// OfflineWrites is set by a node that may have acknowledged records for the topic after its deletion, while it had
	// no contact with the controllers. The deletion does not cover that node's data.
	OfflineWrites bool
}

// AllowsDeletion reports whether the topic's data may be deleted without an operator's command.
func (a Absence) AllowsDeletion() bool {
	return (a.Fate == FateDeleted || a.Fate == FatePresumedDeleted) && !a.OfflineWrites
}

// AllowsDroppingQueue is like AllowsDeletion, for queued records. A tombstone that came from a backup is not enough: an
// earlier restore may have undone the deletion, and a node may then have accepted records without storing the topic's
// record.
func (a Absence) AllowsDroppingQueue(r Restored) bool {
	return a.AllowsDeletion() && !r.Predates(a.Revision)
}

// Of returns a if it applies to the topic that a node remembers, and otherwise the zero value. Controllers that were
// rolled back can give one ID to two topics. A zero t means that the node remembers only the ID.
func (a Absence) Of(t Topic) Absence {
	if !a.CreatedAt.IsZero() && !t.CreatedAt.IsZero() && !a.CreatedAt.Equal(t.CreatedAt) {
		return Absence{}
	}
	return a
}

// String describes the evidence for an operator.
func (a Absence) String() string {
	if a.OfflineWrites {
		a.OfflineWrites = false
		return a.String() + ", and this node acknowledged records for it while out of contact with the controllers"
	}
	switch a.Fate {
	case FateDeleted:
		return fmt.Sprintf("topic %s was deleted at revision %d", a.Name, a.Revision)
	case FateReleased:
		return fmt.Sprintf("topic %s was released at revision %d", a.Name, a.Revision)
	case FatePresumedDeleted:
		return "the topic does not exist, and the cluster was never restored"
	}
	return "the topic does not exist, but no deletion is recorded"
}

// Predates reports whether an ID was issued before the restore. The restored state's lack of such an ID proves
// nothing: an earlier restore may have brought back what the backup had deleted.
func (r Restored) Predates(id Revision) bool { return id < r.Base }

// Repeated reports whether the backup came from a cluster that had itself been restored.
func (r Restored) Repeated() bool { return len(r.Predecessors) > 1 }

// Same reports whether two records describe the same restore.
func (r Restored) Same(other Restored) bool { return r.Base == other.Base && r.At.Equal(other.At) }
