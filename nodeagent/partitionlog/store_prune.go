package partitionlog

import (
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
)

var emptyDirectory = destroy.Scratch("the empty directory of a partition that has no copy here")

// Prune removes the partition states and the empty directories of the partitions that have no copy here.
func (s *Store) Prune() {
	topics := map[cluster.TopicID]bool{}
	for _, ps := range s.allStates() {
		if s.life.Err() == nil && s.pruneState(ps) {
			topics[ps.p.Topic] = true
		}
	}
	if len(topics) == 0 {
		return
	}
	s.pruning.Lock()
	defer s.pruning.Unlock()
	for _, ps := range s.allStates() {
		delete(topics, ps.p.Topic)
	}
	for _, id := range slices.Sorted(maps.Keys(topics)) {
		for _, place := range []string{activeName, stagingName, quarantineName} {
			s.removeIfEmpty(s.fs.PathDir(s.placeDir(place, cluster.PartitionID{Topic: id})))
		}
	}
}

// pruneState removes a partitionState that holds nothing, and reports whether it did.
func (s *Store) pruneState(ps *partitionState) bool {
	if !ps.empty() || !ps.opMu.TryLock() {
		return false
	}
	defer ps.opMu.Unlock()
	if ps.pruned || !ps.empty() || ps.reached != (reportedEnd{}) {
		return false
	}
	s.removeIfEmpty(s.placeDir(stagingName, ps.p))
	s.removeIfEmpty(s.placeDir(quarantineName, ps.p))
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.partitions, ps.p)
	s.mu.sorted = nil
	ps.pruned = true
	return true
}

func (ps *partitionState) empty() bool {
	ps.view.Lock()
	defer ps.view.Unlock()
	v := &ps.view
	return v.active == nil && len(v.staged)+len(v.quarantined)+len(v.staging) == 0 && !ps.outbound.Load()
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
