package directory

import (
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
)

var _ extension.OfflineStore = (*Store)(nil)

// resumable reports whether the record shows a copy that was being served. Invariant I1: a flip needs a freeze, which
// is recorded first, so no move has given such a copy another owner.
func (r record) resumable() bool {
	return r.Files != nil && r.Pending == nil && r.Stranded == nil && r.YieldedTo == "" &&
		!r.Unopened && !r.Frozen && !r.Released
}

// fenced reports whether the active copy's files are away from their path. Only that shows an earlier Close.
func (ps *partitionState) fenced(r record) bool { return exists(ps.files(r).away) }

// Resume implements extension.OfflineStore. Like Open, it refuses a copy whose files are lost.
func (s *Store) Resume(p cluster.PartitionID) error { return s.lifecycle.open(p, byOffline) }

// Yield implements extension.OfflineStore.
func (s *Store) Yield(p cluster.PartitionID, owner cluster.NodeID) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	r, open := ps.active()
	if r == nil || r.Frozen || r.Released || r.Pending != nil || !open && r.YieldedTo != "" && ps.fenced(*r) {
		return nil
	}
	if r.YieldedTo == "" {
		s.log.Error("stopping the service and keeping its files, because another node has become its owner",
			zap.String("partition", r.Name), zap.String("owner", string(owner)))
		ps.updateLater(func(r *record) { r.YieldedTo = owner })
		if err := ps.flush(); err != nil { // a failing disk must not keep the service running
			s.log.Warn("cannot record the newer owner", zap.String("partition", r.Name), zap.Error(err))
		}
	}
	return s.lifecycle.closeLocked(ps)
}
