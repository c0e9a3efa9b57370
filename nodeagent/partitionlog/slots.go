package partitionlog

import (
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// slot returns p's slot, creating it if necessary.
func (s *Store) slot(p cluster.PartitionID) *slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	sl := s.mu.slots[p]
	if sl == nil {
		sl = &slot{p: p}
		sl.view.staged = map[cluster.MoveID]*copyMeta{}
		sl.view.quarantined = map[store.Identity]*copyMeta{}
		sl.view.staging = map[cluster.MoveID]bool{}
		s.mu.slots[p], s.mu.sorted = sl, nil
	}
	return sl
}

// locked returns p's slot with its structure locked.
func (s *Store) locked(p cluster.PartitionID) *slot {
	for {
		sl := s.slot(p)
		if sl.structure.Lock(); !sl.pruned {
			return sl
		}
		sl.structure.Unlock()
	}
}

// known returns p's slot, or nil. Use it for client requests, which may name any partition and must not allocate slots.
func (s *Store) known(p cluster.PartitionID) *slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.slots[p]
}

// allSlots returns the slots in partition order. The caller must not modify the result.
func (s *Store) allSlots() []*slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.sorted == nil {
		s.mu.sorted = slices.SortedFunc(maps.Values(s.mu.slots), func(a, b *slot) int { return a.p.Compare(b.p) })
	}
	return s.mu.sorted
}

func (sl *slot) open() *Log {
	sl.view.Lock()
	defer sl.view.Unlock()
	return sl.view.log
}

// setLog publishes the slot's open log. The structure lock is held.
func (sl *slot) setLog(l *Log) {
	sl.view.Lock()
	defer sl.view.Unlock()
	sl.view.log = l
	sl.logModified.Store(true)
}
