package directory

import (
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	watchInterval = 2 * time.Second
	// measureEvery is the number of watch intervals between measurements of the copies' sizes.
	measureEvery = 15
)

// searchTime bounds the time that one Look spends searching for processes. Checking known processes is cheap. Tests
// lift the bound.
var searchTime = 200 * time.Millisecond

// watch does the store's periodic work until it shuts down.
func (s *Store) watch() {
	s.done.Go(func() { s.prober.run(s.life) })
	s.done.Go(func() { s.prober.watchRetained(s.life) })
	// An old copy may be on a hung disk, which must not keep this loop from restarting services.
	s.done.Go(func() {
		for backoff.Sleep(s.life, measureEvery*watchInterval) {
			s.measureQuarantined()
		}
	})
	for n := 1; ; n++ {
		if n%measureEvery == 0 {
			s.root.keepReserve()
		}
		s.measure(func(position int) bool { return (position+n)%measureEvery == 0 })
		s.Look()
		if !backoff.Sleep(s.life, watchInterval) {
			return
		}
	}
}

// Look checks once that the driver answers and that every open partition is being served. In a large store, the
// partitions without a sign of trouble take turns in the other checks; a move, a start and a deletion examine their
// files themselves. Look must not be called concurrently.
func (s *Store) Look() {
	d, err := s.supervisor.describe(s.life)
	driverRestarted := err == nil && s.supervisor.noteAnswer(d)
	until := time.Now().Add(searchTime)
	all := s.allPartitions()
	due := s.examinations.Next(len(all))
	for i, ps := range all {
		// Skip a partition that is being opened, frozen or closed. The next call checks it.
		if !ps.opMu.TryLock() {
			continue
		}
		if !due(i) && !s.integrity.needsExamination(ps) && !s.supervisor.mayHaveExited(ps) {
			ps.opMu.Unlock()
			continue
		}
		known := ps.view.state == stateExited
		s.integrity.refresh(ps)
		exited := s.supervisor.noteExit(ps, until)
		retryNow := s.supervisor.noLongerLeftAlone(ps) || driverRestarted
		retryNow = s.relocations.watchRelocation(ps) || retryNow
		s.integrity.trackFiles(ps)
		s.units.reconcileUnit(ps)
		s.warmSource.expireReplication(ps)
		s.fileSource.expireListing(ps)
		s.fileSource.saveFailure(ps)
		reopen := s.lifecycle.expireSuspension(ps)
		if s.integrity.watchOrigin(ps) && ps.awaitingStart() != nil {
			s.supervisor.forgetFailedOpen(ps) // maintenance would otherwise postpone the retry
			reopen = true
		}
		ps.opMu.Unlock()
		if exited || known && retryNow || reopen {
			s.opts.Ended(ps.p, !exited) // the agent confirms that this node is still the owner, and calls Open
		}
	}
}

// measure refreshes the sizes of active copies. Of those that are not due, it measures only open copies without a size,
// which the planner would otherwise treat as empty. A closed copy does not change, so it is measured only if it has no
// size, and never while clients wait for its move.
func (s *Store) measure(due func(position int) bool) {
	for i, ps := range s.allPartitions() {
		switch c := ps.at(activeLocation); {
		case c == nil:
		case ps.isOpen() && (due(i) || c.bytes == 0), due(i) && c.bytes == 0 && !c.Frozen && c.Pending == nil:
			s.measureCopy(ps, activeLocation, c.files(s.root.activeDir(ps.p)).current())
		}
	}
}

// measureQuarantined corrects the sizes of all quarantined copies.
func (s *Store) measureQuarantined() {
	for _, ps := range s.allPartitions() {
		for where, c := range ps.snapshot() {
			if where.place == store.Quarantined {
				s.correctSize(ps, where, c)
			}
		}
	}
}

// correctSize notices that a quarantined copy's files have vanished or returned, without walking a copy that has a
// size. A copy that wrongly has none would look safe to discard. A move's source keeps its size, because without one
// its deletion would not wait for the owner to confirm the moved data.
func (s *Store) correctSize(ps *partitionState, where copyLocation, c *copyInfo) {
	dir := s.oldFiles(ps, where, c)
	switch empty, err := holdsNoData(dir); {
	case !empty && !fstree.Vanished(err):
		if c.bytes == 0 {
			s.measureCopy(ps, where, dir)
		}
	case c.bytes > 0 && !c.Frozen:
		ps.resize(where, 0)
	}
}

// checkStillEmpty refuses, once, to delete the old copy of a move that was loaded as empty and now has files. That
// happens if its disk was mounted after the agent had started. The deletion must then be decided again, because the
// owner is not asked to confirm the data of an empty copy.
func (s *Store) checkStillEmpty(ps *partitionState, where copyLocation, c *copyInfo) error {
	if !c.Frozen || !ps.loadedEmpty.Load() {
		return nil
	}
	size, err := sizeOf(s.oldFiles(ps, where, c))
	if err != nil || size == 0 {
		return err
	}
	ps.resize(where, size)
	ps.loadedEmpty.Store(false)
	return blocked("the old copy of partition %s was empty when the agent started, but its files have returned; "+
		"list the copies again", ps.p)
}

// oldFiles returns the directory with the files of a copy that is no longer served.
func (s *Store) oldFiles(ps *partitionState, where copyLocation, c *copyInfo) string {
	at := c.files(s.root.dir(ps.p, where))
	if c.Shared {
		return at.away
	}
	return at.current()
}

func (s *Store) measureCopy(ps *partitionState, where copyLocation, dir string) {
	size, err := sizeOf(dir)
	if err != nil {
		s.log.Warn("cannot measure partition size", zap.Stringer("partition", ps.p), zap.Error(err))
		return
	}
	ps.resize(where, size)
}
