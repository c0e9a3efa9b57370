package directory

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
)

// relyOn examines the active copy's files, records a loss that matters for the purpose, and returns the answer of
// mayRelyOn. The caller holds sl.structure.
func (s *Store) relyOn(ctx context.Context, sl *slot, p purpose, move cluster.MoveID) error {
	switch p {
	case toList, toFreeze, toConfirm, toDiscard, toMoveDown:
		s.checkFiles(sl)
	case toStart:
		s.noteLostData(sl) // while the agent was down, or since its last check
	}
	return mayRelyOn(p, s.observeFiles(ctx, sl, p, move))
}

// mayOffer is relyOn for toOffer. It needs no lock.
func (s *Store) mayOffer(sl *slot, r record, move cluster.MoveID) error {
	return mayRelyOn(toOffer, s.observeUnlocked(sl, r, move))
}

// mayReconnect is relyOn for toReconnect. It needs no lock, because a standby may reconnect during the cutover.
func (s *Store) mayReconnect(sl *slot, r record, move cluster.MoveID) error {
	return mayRelyOn(toReconnect, s.observeUnlocked(sl, r, move))
}

// checkFiles records and reports that an active copy's files are gone, or clears that report. The caller holds
// sl.structure.
func (s *Store) checkFiles(sl *slot) {
	found := judgeLoss(s.observeLoss(sl))
	if found.emptied {
		s.recordEmptied(sl)
	}
	if found.runsEmpty {
		sl.updateLater(func(r *record) { r.RunsEmpty = true })
	}
	if found.replaced {
		sl.noteReplaced(s.log)
	}
	sl.lostFiles = found.lost
	s.problems.Report(sl.p, health.Damaged, found.lost)
}

// noteLostData records a loss that the driver can show without a running service.
func (s *Store) noteLostData(sl *slot) {
	if s.lostData(sl, sl.current()) {
		s.recordEmptied(sl)
	}
}

// noteStarted takes the files on which the service has just started as the copy's. trusted is the answer for
// toKeepTrust from before the start. The caller holds sl.structure.
func (s *Store) noteStarted(sl *slot, trusted bool) {
	sl.lostFiles = nil
	s.noteLostData(sl)                     // the driver has only now learned how its running server persists data
	if !trusted || !s.opts.Maintenance() { // see checkNotRestoring
		s.renewFingerprint(sl, trusted)
	}
}

// recordEmptied makes the loss outlast the agent. An external driver manages its own files, and may recover.
func (s *Store) recordEmptied(sl *slot) {
	r := sl.current()
	if !s.opts.Starts || r.Frozen {
		return
	}
	inode := inodeOf(sl.files(r).data)
	sl.updateLater(func(r *record) { r.Emptied = inode }) // a failing disk must not allow a start
	if err := sl.flush(); err != nil {
		s.log.Warn("cannot record the loss of a service's files", zap.String("partition", r.Name), zap.Error(err))
	}
}

// trackFiles keeps the fingerprint of an open copy current and durable, and records a mismatch. The caller holds
// sl.structure and has called checkFiles.
func (s *Store) trackFiles(sl *slot) {
	r, open := sl.active()
	if r == nil || !open || r.Frozen || r.Released {
		return
	}
	p := sl.partition(*r)
	if r.Files == nil {
		if sl.serving() != nil {
			sl.setFingerprint(takeFingerprint(s.opts.Driver, p))
		}
	} else if next := r.Files.follow(s.opts.Driver, p, sl.uninterrupted()); next != nil {
		sl.setFingerprint(next)
	} else if s.holdsFiles(sl, *r) {
		sl.noteReplaced(s.log)
	}
	sl.flushOrWarn(s.log)
}

// noteReplaced records that the active copy's files were replaced, so the copies of all moves so far may hold data that
// this copy lacks. Clients may be waiting, so syncing the record is left to trackFiles.
func (sl *slot) noteReplaced(log *zap.Logger) {
	r := sl.current()
	if latest := max(r.LastMove, cluster.MoveID(r.Identity)); latest > r.Replaced {
		log.Warn("the service's files may have been replaced, so earlier copies on other nodes are kept",
			zap.String("partition", r.Name), zap.String("directory", sl.files(r).data))
		sl.updateLater(func(r *record) { r.Replaced = latest })
	}
}

// setFingerprint puts f, unless it is nil, in the active copy's record. trackFiles syncs the record later.
func (sl *slot) setFingerprint(f *fingerprint) {
	if f != nil {
		sl.updateLater(func(r *record) { r.Files = f })
	}
}

// renewFingerprint takes a new fingerprint, after recording a replacement unless the files matched the old one. The
// caller must compare the files before the service starts, because a start may change them.
func (s *Store) renewFingerprint(sl *slot, matched bool) {
	if !matched {
		sl.noteReplaced(s.log)
	}
	r := sl.current()
	next := takeFingerprint(s.opts.Driver, sl.partition(r))
	if matched && next != nil && r.Files != nil && next.Directory == r.Files.Directory &&
		next.Generation == r.Files.Generation && slices.Equal(next.Anchors, r.Files.Anchors) {
		return
	}
	sl.setFingerprint(next)
}

// noteMove records that a move is about to read the active copy. Files that were replaced before do not affect it.
func (s *Store) noteMove(sl *slot, move cluster.MoveID) error {
	if r, _ := sl.active(); r == nil || move <= r.LastMove {
		return nil
	}
	sl.structure.Lock()
	defer sl.structure.Unlock()
	s.checkFiles(sl)
	r, open := sl.active()
	if r == nil || !open || move <= r.LastMove {
		return nil
	}
	if sl.serving() != nil || !r.Frozen && s.holdsFiles(sl, *r) {
		same := s.sameFiles(sl, *r)
		untried := sl.serving() == nil && (r.Untried || !same)
		sl.updateLater(func(r *record) { r.Untried = untried })
		s.renewFingerprint(sl, same)
	}
	return sl.update(func(r *record) { r.LastMove = move })
}

// noteLostWrites updates the record of a frozen copy whose service has just been opened again.
func (s *Store) noteLostWrites(sl *slot, r record) error {
	if !s.FreezesInMemory() || !r.Frozen || r.Replicating == 0 {
		return nil
	}
	lost, err := s.opts.extras().Pauses.LostWrites(sl.partition(r))
	if lost && err == nil {
		sl.updateLater(func(r *record) { r.LostWrites = r.Replicating }) // synced with the end of the freeze
	}
	return err
}
