package stores

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Recovery implements store.Recoverable.
func (s *Stores) Recovery(p cluster.PartitionID) store.Recovery {
	st, err := s.of(p)
	if err != nil {
		return nil
	}
	return store.RecoveryOf(st, p)
}
