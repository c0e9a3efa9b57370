package destroy

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Recorder is an optional interface of a store that reports the deletions of its copies.
type Recorder interface {
	// RecordDeletion calls remove, which deletes the copy, and reports it with its evidence.
	RecordDeletion(p cluster.PartitionID, place store.Place, id store.Identity, why Evidence, remove func() error) error
}

// Copy deletes the copy that a permit names. Like the store's Delete, it succeeds if the copy does not exist.
//
// Invariant I9: only a verdict on a linearizable read issues a permit.
func Copy(s store.PartitionStore, permit copies.Permit) error {
	c, allowed := permit.Copy()
	if !allowed {
		return fmt.Errorf("the copy is kept: %w", ErrNoEvidence)
	}
	remove := func() error {
		if c.Place == store.Staged {
			return s.DropStaging(c.Partition, cluster.MoveID(c.Identity))
		}
		return s.Delete(c.Partition, c.Place, c.Identity)
	}
	if r, ok := s.(Recorder); ok {
		grounds, detail := permit.Evidence()
		return r.RecordDeletion(c.Partition, c.Place, c.Identity, Evidence{kind(grounds), detail}, remove)
	}
	return remove()
}
