package directory

import (
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// An operator may restore a backup at a copy's path, or delete its files. The service may then run normally, but a
// move's copy or an old copy on another node may be newer. The agent can only suspect a restore. Invariant I9: a
// suspicion retains the other copies, and blocks a move that would overwrite them. A suspicion never prevents a start
// or affects a later move.

// sameFiles reports whether the active copy's files match their fingerprint. Fenced files are not compared, because
// their path is not the operator's to use. It needs no lock.
func (s *Store) sameFiles(sl *slot, r record) bool {
	return r.Frozen || r.Files.matches(s.opts.Driver, sl.partition(r))
}

// provesFiles reports whether the file system shows that the files are still the same after a time in which the agent
// did not see the service run.
func (s *Store) provesFiles(sl *slot, r record) bool {
	return r.Files.timed() && !(s.opts.Starts && r.Files.lostAnchors(sl.files(r).data))
}

// suspectEmptied handles an empty directory without evidence of a loss. The first occurrence may be a deletion, which
// matters if a move has copied files or the service uses deleted files. A service that empties its directory again is
// assumed to work off a queue, which could otherwise never move. The caller holds sl.structure.
func (s *Store) suspectEmptied(sl *slot, r record, dir string) {
	if !s.opts.Starts || r.RunsEmpty || !sl.listing.hadData && !r.Files.lostAnchors(dir) {
		return
	}
	sl.updateLater(func(r *record) { r.RunsEmpty = true })
	if sl.listing.hadData || len(s.deletedFiles(sl, dir)) > 0 {
		sl.noteReplaced(s.log)
	}
}

// supersedesCopyOf reports whether the active copy descends from what a move read or delivered. It needs no lock.
func (s *Store) supersedesCopyOf(sl *slot, r record, move cluster.MoveID) bool {
	return move == 0 || move > r.Replaced && s.sameFiles(sl, r)
}

// checkNotReplaced blocks a move that began on other files, because it would overwrite the destination's copy.
func (s *Store) checkNotReplaced(sl *slot, r record, move cluster.MoveID) error {
	if s.supersedesCopyOf(sl, r, move) {
		return nil
	}
	return needsCancel("the files in %s were deleted or replaced during the move, so the destination's copy may be "+
		"newer (to end the move and keep that copy: %s)", sl.files(r).data, cmdline.MoveCancel.With(r.Name))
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

// uninterrupted reports whether the service still runs as the process that was found after it was opened, on intact
// files. The caller holds sl.structure.
func (sl *slot) uninterrupted() bool {
	return sl.lostFiles == nil && !sl.service.succeeded &&
		slices.ContainsFunc(sl.service.servers, openfiles.Process.Runs)
}

// holdsFiles reports whether the copy's directory has files that a service may use. An empty one may be a mount point
// whose disk returns. The caller holds sl.structure and has called checkFiles.
func (s *Store) holdsFiles(sl *slot, r record) bool {
	empty, err := holdsNoData(sl.files(r).data)
	return err == nil && !empty && sl.lostFiles == nil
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

// checkNotRestoring returns an error while a restore may be in progress, which the fingerprint shows only late: a tool
// reaches an anchor after other files, and sets a file's time last. A built-in driver's server is suspect whenever it
// is down, unless an operator moves it in that state. Other services may move while down, so they are suspect only if
// all sampled entries are gone. The caller holds sl.structure.
func (s *Store) checkNotRestoring(sl *slot, r record) error {
	dir := sl.files(r).data
	if r.Frozen || r.Released || r.Files == nil || !s.opts.Starts || sl.uninterrupted() {
		return nil
	}
	if s.opts.hooks().Traits().KnowsFiles {
		if r.movesWhileDown(r.LastMove) || s.supervisor.checkStillRuns(s.life, sl, r) == nil {
			return nil
		}
	} else if !r.Files.lostAnchors(dir) || !s.opts.Maintenance() && s.supervisor.checkStillRuns(s.life, sl, r) == nil {
		return nil
	}
	return fmt.Errorf("the service of %s is down or in maintenance, and the files in %s may be half restored",
		r.Name, dir)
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
