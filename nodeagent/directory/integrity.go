package directory

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
)

// integrity tracks whether an active copy still has the files that its service ran on. It gathers the facts for the
// rules in integrity_rule.go, and records their findings. Every step that lets another node overwrite or delete a copy
// must ask integrity first (invariant I9).
type integrity struct{ *base }

// integrityState is integrity's state of one partition. Guarded by slot.structure.
type integrityState struct {
	lostFiles error
}

// loss returns the evidence of a loss that the latest checkFiles has found, or nil.
func (st *integrityState) loss() error { return st.lostFiles }

// relyOn examines the active copy's files, records a loss that matters for the purpose, and returns the answer of
// mayRelyOn. The caller holds sl.structure.
func (in *integrity) relyOn(ctx context.Context, sl *slot, p purpose, move cluster.MoveID) error {
	switch p {
	case toList, toFreeze, toConfirm, toDiscard, toMoveDown:
		in.checkFiles(sl)
	case toStart:
		in.noteLostData(sl) // while the agent was down, or since its last check
	}
	return mayRelyOn(p, in.observeFiles(ctx, sl, p, move))
}

// mayOffer is relyOn for toOffer. It needs no lock.
func (in *integrity) mayOffer(sl *slot, r record, move cluster.MoveID) error {
	return mayRelyOn(toOffer, in.observeUnlocked(sl, r, move))
}

// mayReconnect is relyOn for toReconnect. It needs no lock, because a standby may reconnect during the cutover.
func (in *integrity) mayReconnect(sl *slot, r record, move cluster.MoveID) error {
	return mayRelyOn(toReconnect, in.observeUnlocked(sl, r, move))
}

// checkFiles records and reports that an active copy's files are gone, or clears that report. The caller holds
// sl.structure.
func (in *integrity) checkFiles(sl *slot) {
	found := judgeLoss(in.observeLoss(sl))
	if found.emptied {
		in.recordEmptied(sl)
	}
	if found.runsEmpty {
		sl.updateLater(func(r *record) { r.RunsEmpty = true })
	}
	if found.replaced {
		sl.noteReplaced(in.log)
	}
	sl.integrity.lostFiles = found.lost
	in.problems.Report(sl.p, health.Damaged, found.lost)
}

// noteLostData records a loss that the driver can show without a running service.
func (in *integrity) noteLostData(sl *slot) {
	if in.lostData(sl, sl.current()) {
		in.recordEmptied(sl)
	}
}

// noteStarted takes the files on which the service has just started as the copy's. trusted is the answer for
// toKeepTrust from before the start. The caller holds sl.structure.
func (in *integrity) noteStarted(sl *slot, trusted bool) {
	sl.integrity.lostFiles = nil
	in.noteLostData(sl)                     // the driver has only now learned how its running server persists data
	if !trusted || !in.opts.Maintenance() { // see checkNotRestoring
		in.renewFingerprint(sl, trusted)
	}
}

// recordEmptied makes the loss outlast the agent. An external driver manages its own files, and may recover.
func (in *integrity) recordEmptied(sl *slot) {
	r := sl.current()
	if !in.opts.Starts || r.Frozen {
		return
	}
	inode := inodeOf(sl.files(r).data)
	sl.updateLater(func(r *record) { r.Emptied = inode }) // a failing disk must not allow a start
	if err := sl.flush(); err != nil {
		in.log.Warn("cannot record the loss of a service's files", zap.String("partition", r.Name), zap.Error(err))
	}
}

// trackFiles keeps the fingerprint of an open copy current and durable, and records a mismatch. The caller holds
// sl.structure and has called checkFiles.
func (in *integrity) trackFiles(sl *slot) {
	r, open := sl.active()
	if r == nil || !open || r.Frozen || r.Released {
		return
	}
	p := sl.partition(*r)
	if r.Files == nil {
		if sl.serving() != nil {
			sl.setFingerprint(takeFingerprint(in.opts.Driver, p))
		}
	} else if next := r.Files.follow(in.opts.Driver, p, sl.uninterrupted()); next != nil {
		sl.setFingerprint(next)
	} else if sl.holdsFiles(*r) {
		sl.noteReplaced(in.log)
	}
	sl.flushOrWarn(in.log)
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
func (in *integrity) renewFingerprint(sl *slot, matched bool) {
	if !matched {
		sl.noteReplaced(in.log)
	}
	r := sl.current()
	next := takeFingerprint(in.opts.Driver, sl.partition(r))
	if matched && next != nil && r.Files != nil && next.Directory == r.Files.Directory &&
		next.Generation == r.Files.Generation && slices.Equal(next.Anchors, r.Files.Anchors) {
		return
	}
	sl.setFingerprint(next)
}

// noteMove records that a move is about to read the active copy. Files that were replaced before do not affect it.
func (in *integrity) noteMove(sl *slot, move cluster.MoveID) error {
	if r, _ := sl.active(); r == nil || move <= r.LastMove {
		return nil
	}
	sl.structure.Lock()
	defer sl.structure.Unlock()
	in.checkFiles(sl)
	r, open := sl.active()
	if r == nil || !open || move <= r.LastMove {
		return nil
	}
	if sl.serving() != nil || !r.Frozen && sl.holdsFiles(*r) {
		same := in.sameFiles(sl, *r)
		untried := sl.serving() == nil && (r.Untried || !same)
		sl.updateLater(func(r *record) { r.Untried = untried })
		in.renewFingerprint(sl, same)
	}
	return sl.update(func(r *record) { r.LastMove = move })
}

// noteLostWrites updates the record of a frozen copy whose service has just been opened again.
func (in *integrity) noteLostWrites(sl *slot, r record) error {
	if !in.freezesInMemory() || !r.Frozen || r.Replicating == 0 {
		return nil
	}
	lost, err := in.opts.extras().Pauses.LostWrites(sl.partition(r))
	if lost && err == nil {
		sl.updateLater(func(r *record) { r.LostWrites = r.Replicating }) // synced with the end of the freeze
	}
	return err
}
