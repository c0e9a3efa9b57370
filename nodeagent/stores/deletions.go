package stores

import (
	"cmp"
	"errors"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// RecordDeletionsWith passes every deletion of a copy through r. Call it before s is used concurrently.
func (s *Stores) RecordDeletionsWith(r destroy.Recorder) { s.recorder = r }

// RecordDeletion implements destroy.Recorder.
func (s *Stores) RecordDeletion(
	p cluster.PartitionID, place store.Place, id store.Identity, why destroy.Evidence, remove func() error,
) error {
	if s.recorder == nil {
		return remove()
	}
	return s.recorder.RecordDeletion(p, place, id, why, remove)
}

var _ destroy.Restager = (*Stores)(nil)

// Restage implements destroy.Restager.
func (s *Stores) Restage(p cluster.PartitionID, from, to cluster.MoveID) error {
	st, err := s.of(p)
	if err != nil || st.Restager == nil {
		return cmp.Or(err, errors.ErrUnsupported)
	}
	return st.Restager.Restage(p, from, to)
}
