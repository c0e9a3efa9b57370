package destroy

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Recorder is an optional interface of a store that reports the deletions of its copies.
type Recorder interface {
	// RecordDeletion calls remove, which deletes the copy, and reports it with its evidence.
	RecordDeletion(p cluster.PartitionID, place store.Place, id store.Identity, why Evidence, remove func() error) error
}

// Copy deletes a copy of a partition. Like the store's Delete, it succeeds if the copy does not exist.
//
// Invariant I9: the evidence comes from a linearizable read that names this copy.
func Copy(s store.PartitionStore, p cluster.PartitionID, place store.Place, id store.Identity, why Evidence) error {
	what := fmt.Sprintf("%s copy %d of partition %s", place, id, p)
	if err := why.Check(what); err != nil {
		return err
	}
	if !why.covers(place) {
		return fmt.Errorf("%s is kept: %w (%s)", what, ErrNoEvidence, why)
	}
	remove := func() error {
		if place == store.Staged {
			return s.DropStaging(p, cluster.MoveID(id))
		}
		return s.Delete(p, place, id)
	}
	if r, ok := s.(Recorder); ok {
		return r.RecordDeletion(p, place, id, why, remove)
	}
	return remove()
}

// covers reports whether the evidence can justify deleting a whole copy. A copy that may have been served is never
// scratch data.
func (e Evidence) covers(place store.Place) bool {
	switch e.kind {
	case audited, notAudited, salvaged, topicDeleted, operator, redundant:
		return true
	case scratch:
		return place == store.Staged
	}
	return false
}
