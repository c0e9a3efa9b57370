package stores

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
)

var _ extension.OfflineStore = (*Stores)(nil)

// Resume starts a service without the controllers, if its copy is resumable.
func (s *Stores) Resume(p cluster.PartitionID) error {
	return s.doOffline(p, func(st extension.OfflineStore) error { return st.Resume(p) })
}

// Yield stops a service that has a newer owner, and keeps its files.
func (s *Stores) Yield(p cluster.PartitionID, owner cluster.NodeID) error {
	return s.doOffline(p, func(st extension.OfflineStore) error { return st.Yield(p, owner) })
}

func (s *Stores) doOffline(p cluster.PartitionID, fn func(extension.OfflineStore) error) error {
	st, err := s.of(p)
	if err != nil {
		return err
	}
	if st.Offline == nil {
		return cluster.Errorf(cluster.ReasonBlocked, "the store of partition %s needs the controllers", p)
	}
	return fn(st.Offline)
}
