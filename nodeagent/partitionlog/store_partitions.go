package partitionlog

import (
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// stateOf returns p's partitionState, creating it if necessary.
func (s *Store) stateOf(p cluster.PartitionID) *partitionState {
	s.mu.Lock()
	defer s.mu.Unlock()
	ps := s.mu.partitions[p]
	if ps == nil {
		ps = &partitionState{p: p}
		ps.view.staged = map[cluster.MoveID]*copyMeta{}
		ps.view.quarantined = map[store.Identity]*copyMeta{}
		ps.view.staging = map[cluster.MoveID]bool{}
		s.mu.partitions[p], s.mu.sorted = ps, nil
	}
	return ps
}

// locked returns p's partitionState with its opMu locked.
func (s *Store) locked(p cluster.PartitionID) *partitionState {
	for {
		ps := s.stateOf(p)
		if ps.opMu.Lock(); !ps.pruned {
			return ps
		}
		ps.opMu.Unlock()
	}
}

// known returns p's partitionState, or nil. Use it for client requests, which may name any partition and must not
// allocate partition states.
func (s *Store) known(p cluster.PartitionID) *partitionState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.partitions[p]
}

// allStates returns the partition states in partition order. The caller must not modify the result.
func (s *Store) allStates() []*partitionState {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.sorted == nil {
		s.mu.sorted = slices.SortedFunc(maps.Values(s.mu.partitions), func(a, b *partitionState) int {
			return a.p.Compare(b.p)
		})
	}
	return s.mu.sorted
}

func (ps *partitionState) open() *Log {
	ps.view.Lock()
	defer ps.view.Unlock()
	return ps.view.log
}

// setLog publishes the partition's open log. opMu is held.
func (ps *partitionState) setLog(l *Log) {
	ps.view.Lock()
	defer ps.view.Unlock()
	ps.view.log = l
	ps.logModified.Store(true)
}
