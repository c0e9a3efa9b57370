package partitionlog

import (
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
)

var emptyDirectory = destroy.Scratch("the empty directory of a partition that has no copy here")

// Prune removes the slots and the empty directories of the partitions that have no copy here.
func (s *Store) Prune() {
	topics := map[cluster.TopicID]bool{}
	for _, sl := range s.allSlots() {
		if s.life.Err() == nil && s.pruneSlot(sl) {
			topics[sl.p.Topic] = true
		}
	}
	if len(topics) == 0 {
		return
	}
	s.pruning.Lock()
	defer s.pruning.Unlock()
	for _, sl := range s.allSlots() {
		delete(topics, sl.p.Topic)
	}
	for _, id := range slices.Sorted(maps.Keys(topics)) {
		for _, place := range []string{activeName, stagingName, quarantineName} {
			s.removeIfEmpty(s.fs.PathDir(s.placeDir(place, cluster.PartitionID{Topic: id})))
		}
	}
}

// pruneSlot removes a slot that holds nothing, and reports whether it did.
func (s *Store) pruneSlot(sl *slot) bool {
	if !sl.empty() || !sl.structure.TryLock() {
		return false
	}
	defer sl.structure.Unlock()
	if sl.pruned || !sl.empty() || sl.reached != (reached{}) {
		return false
	}
	s.removeIfEmpty(s.placeDir(stagingName, sl.p))
	s.removeIfEmpty(s.placeDir(quarantineName, sl.p))
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.slots, sl.p)
	s.mu.sorted = nil
	sl.pruned = true
	return true
}

func (sl *slot) empty() bool {
	sl.view.Lock()
	defer sl.view.Unlock()
	v := &sl.view
	return v.active == nil && len(v.staged)+len(v.quarantined)+len(v.staging) == 0 && !sl.outbound.Load()
}

// removeIfEmpty removes dir if it is empty. It needs no sync: a directory that reappears after a crash is removed
// again.
func (s *Store) removeIfEmpty(dir string) {
	if names, err := s.fs.List(dir); err != nil || len(names) > 0 || s.gate().Remove(dir, emptyDirectory) != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.durable, dir)
}
