package stores

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// AbilitiesOf returns the abilities of the store that keeps p. It is meant for this module's packages: other programs
// use StoreOf.
func (s *Stores) AbilitiesOf(p cluster.PartitionID) (*extension.Abilities, error) {
	st, err := s.of(p)
	if st == s.nothing {
		return nil, unknown(p)
	}
	return st, err
}

// Unwrapped returns s. Like AbilitiesOf, it is meant for this module's packages.
func (s *Stores) Unwrapped() store.PartitionStore { return s }

// StoreOf returns the store that holds p. Callers check the result for optional interfaces.
func (s *Stores) StoreOf(p cluster.PartitionID) (store.PartitionStore, error) {
	st, err := s.AbilitiesOf(p)
	if st == nil {
		return nil, err
	}
	return st.Store, err
}

// Replicating returns the store of p if it has preflight checks and warm moves, and nil otherwise.
func (s *Stores) Replicating(p cluster.PartitionID) (store.Replicating, error) {
	st, err := s.AbilitiesOf(p)
	if st == nil {
		return nil, err
	}
	return st.Replicating, err
}

// Recovery implements store.Recoverable.
func (s *Stores) Recovery(p cluster.PartitionID) store.Recovery {
	st, err := s.of(p)
	if err != nil {
		return nil
	}
	return st.RecoveryOf(p)
}
