package stores

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// StoreOf returns the store that keeps p, so that callers can use its optional interfaces.
func (s *Stores) StoreOf(p cluster.PartitionID) (store.PartitionStore, error) {
	st, err := s.of(p)
	if _, none := st.(nothing); none {
		return nil, unknown(p)
	}
	return st, err
}
