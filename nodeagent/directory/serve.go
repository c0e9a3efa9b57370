package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/internal/host/treeaudit"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	whyFrozen = "naradctl-plane has frozen this partition to move it to another host. Its files are in %s. " +
		"Do not start the service on them: new writes would be lost."
	whyPending = "This is a copy of a partition that another host still serves. Its files are in %s. " +
		"Do not start the service on them: new writes would be lost."
	whyClosed = "This partition is not served here: it has moved to another host, is not open yet, or was deleted. " +
		"Its files are in %s."
)

func isFenceToken(t store.FreezeToken) bool { return t.Handoff == cluster.FenceHandoff }

// Open implements store.PartitionStore. The agent also calls Open to restart a service that has exited.
func (s *Store) Open(p cluster.PartitionID, _ cluster.Epoch) error { return s.open(p, byReconcile) }

func (s *Store) open(p cluster.PartitionID, t startTrigger) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, v, err := s.decideStart(sl, t, false)
	if t == byReconcile || v != verdictRefuse {
		sl.finish(&sl.view.closing, nil) // opening supersedes a failed close
	}
	return s.completeOpen(sl, r, v, err)
}

// completeOpen acts on the result of decideStart, and records whether the copy is now open.
func (s *Store) completeOpen(sl *slot, r *record, v verdict, err error) error {
	if v == verdictIgnore || v == verdictRefuse {
		return err
	}
	if err == nil {
		err = s.serve(sl, *r, v)
		sl.service.openErr = err
	}
	if err != nil {
		if r.Files != nil { // a copy that was never served here is left to the move or replacement that brought it
			sl.transition(onFailedOpen, nil)
		}
		return err
	}
	sl.transition(onOpened, nil)
	return nil
}

// serve carries out a verdict of mayStart. For verdictStart it lifts the fence, has the driver start the service unless
// one runs, clears Unopened and Frozen in the record, and opens the gate of a kept unit. It is idempotent.
func (s *Store) serve(sl *slot, r record, v verdict) (err error) {
	if v == verdictLeaveStopped {
		return s.thawStopped(sl, r)
	}
	if !s.names.acquire(r.Name, sl.p) {
		return cluster.Errorf(cluster.ReasonBlocked, "%s is still in use by a deleted topic", r.Name)
	}
	if v != verdictStart {
		return nil
	}
	if err := s.clearVacated(sl, r); err != nil {
		return err
	}
	if err := cmp.Or(s.keepUnit(sl, r), s.unfence(sl, r)); err != nil {
		return err
	}
	defer func() {
		if err == nil {
			s.servedInUnit(sl, r)
		}
	}()
	first := r.Files == nil
	same := s.relyOn(s.life, sl, toKeepTrust, 0) == nil
	if err := s.relyOn(s.life, sl, toStart, 0); err != nil {
		return err
	}
	ctx, cancel := s.driverContext()
	defer cancel()
	begun := time.Now()
	driver, _ := s.supervisor.answers.status()
	runs, err := s.alreadyRunning(ctx, sl, r)
	if err == nil && !runs {
		err = s.start(sl, r)
	} else if err == nil {
		err = s.beforeFirstStart(sl, r, true)
	}
	if err == nil {
		err = s.noteLostWrites(sl, r)
	}
	if err != nil {
		return err
	}
	sl.service = service{driver: driver, opened: time.Now(), exits: sl.service.exits}
	s.noteStarted(sl, same)
	s.supervisor.answers.noteAlive()
	took := time.Since(begun) / time.Second * time.Second
	if runs {
		took = r.Opening
	}
	return s.recordStart(sl, first, same, took)
}

// recordStart updates the record of a copy whose service runs again. first means that the copy had never been served,
// and same that its files were unchanged before the start.
func (s *Store) recordStart(sl *slot, first, same bool, took time.Duration) error {
	// Invariant I9: the service runs again, so the move must wait if the service exits once more. By then, an operator
	// could have restored a backup that is older than the destination's copy.
	sl.updateLater(func(r *record) { r.DownMove = 0 })

	r := sl.current()
	unmarked := r.adoptedAs() == "" && s.opts.TopicAdopted(sl.p) // moved here by an older version
	recovered := r.Emptied != 0 && !emptied(r, sl.files(r).data)
	// An ordinary restart writes nothing, so that it needs neither a sync nor free space.
	changed := !same || r.Unopened || r.Frozen || r.Shared || r.YieldedTo != "" || r.Untried || unmarked || recovered
	slower := took >= max(2*r.Opening, time.Second) // than the estimates of moves assume
	if !changed && !slower {
		if first { // only the saved fingerprint shows that the copy has been served
			sl.flushOrWarn(s.log)
		}
		return nil
	}
	return sl.update(func(r *record) {
		r.Unopened, r.Frozen, r.Untried = false, false, false
		r.YieldedTo, r.Position, r.Opening = "", 0, took
		r.Shared, r.Inside = false, false // a reinstated copy has its path back
		r.TopicAdopted = r.TopicAdopted || unmarked
		if recovered {
			r.Emptied = 0 // the inode may be reused
		}
	})
}

const endPoll = 100 * time.Millisecond

// alreadyRunning reports whether a service is running on an adopted directory. The driver may know the service under a
// different name, and would then start a second instance on the same files.
func (s *Store) alreadyRunning(ctx context.Context, sl *slot, r record) (bool, error) {
	// A replicating driver finds the running server itself, and may have to lift the pause of a failed cutover.
	if r.Adopted == "" || !s.opts.Starts || s.replicates() {
		return false, nil
	}
	if r.Arrival != "" && r.Files == nil && !s.awaitsBaseline(sl) {
		return false, nil // what runs is left from a first start that has not succeeded
	}
	q := anyServer
	if s.awaitsBaseline(sl) {
		q = anyServerQuick // clients are waiting, and the copy has been fenced since it arrived
	}
	for end := time.Now().Add(s.opts.EndTime); ; {
		users, err := s.finder.find(r.Adopted, q)
		if err != nil || len(users) == 0 {
			return false, err
		}
		if r.Frozen && users[0].InContainer() {
			return false, nil // the freeze may have stopped other containers, and an engine starts none twice
		}
		if !r.Frozen || time.Now().After(end) {
			return true, nil
		}
		// The failed freeze may have signalled the service, so wait for it to exit.
		if !backoff.Sleep(ctx, endPoll) {
			return false, ctx.Err()
		}
	}
}

// start has the driver open a copy. Until the first success, it refuses a copy that an earlier attempt has truncated.
func (s *Store) start(sl *slot, r record) error {
	if err := s.beforeFirstStart(sl, r, false); err != nil {
		return err
	}
	if sl.startError != nil {
		if b, err := readBaseline(sl.activeDir()); err == nil {
			if d, _ := b.compare(sl.files(r).current()); d == driftTruncated {
				return fmt.Errorf("%w (not retried, because data files were damaged)", sl.startError)
			}
		}
	}
	loading := time.Duration(sl.at(activeSpot).bytes/readRate) * time.Second
	ctx, cancel := context.WithTimeout(s.life, s.opts.DriverTimeout+loading)
	defer cancel()
	ctx, done := sl.calls.during(ctx, cluster.MoveID(r.Identity))
	defer done()
	if sl.startError = s.openDriver(ctx, sl, r); sl.startError != nil {
		return sl.startError
	}
	s.saveReport(sl, r)
	if err := destroy.RemoveAll(filepath.Join(sl.activeDir(), baselineName), ownMetadata); err != nil {
		s.log.Warn("cannot remove the baseline of a copy", zap.String("partition", r.Name), zap.Error(err))
	}
	return nil
}

// openDriver has the driver open a copy. A driver takes an empty directory for an unmounted disk, so the store skips
// that check for the directory that the service last ran on, and for a copy that arrived empty.
func (s *Store) openDriver(ctx context.Context, sl *slot, r record) error {
	p := sl.partition(r)
	if !r.Unopened && sl.lostFiles == nil && (r.Files.isOf(p.Directory) || r.Files == nil && r.RunsEmpty) {
		return s.opts.hooks().Start(ctx, p)
	}
	return s.opts.Driver.Open(ctx, p, r.Unopened)
}

// OpenFrozen implements store.PartitionStore. Invariant I7: a frozen copy stays frozen. A service that was not frozen
// keeps running, because handoffs from before the agent's restart are revoked and a flip needs a new freeze.
func (s *Store) OpenFrozen(p cluster.PartitionID, _ cluster.Epoch, token store.FreezeToken) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, v, err := s.decideStart(sl, byAgentRestart, !isFenceToken(token))
	if v != verdictIgnore {
		return s.completeOpen(sl, r, v, err)
	}
	ctx, cancel := s.driverContext()
	defer cancel()
	return s.freezeLocked(ctx, sl, *r, token)
}

func (s *Store) Close(p cluster.PartitionID) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	return s.closeLocked(sl)
}

func (s *Store) closeLocked(sl *slot) (err error) {
	r, _ := sl.active()
	if r == nil {
		return nil
	}
	if r.Released {
		return released(*r)
	}
	sl.startError = cmp.Or(sl.startError, sl.lostFiles) // LostWrites must still know that the copy is unusable
	var gateErr error                                   // a failing disk must not keep the service running
	if !s.names.takenByOther(r.Name, sl.p) {
		gateErr = s.closeGate(*r)
	}
	// Saving a paused server may take minutes, so only its failure counts as a stop that does not complete.
	if !s.vacated(sl, *r) {
		err = s.stopPaused(sl, *r)
	}
	sl.transition(onCloseBegun, nil) // from now on, only Open may start the service
	sl.begin(&sl.view.closing)
	defer func() { sl.finish(&sl.view.closing, err) }()
	if err != nil {
		return fmt.Errorf("close partition %s: %w", sl.p, err)
	}
	if !s.vacated(sl, *r) {
		if err := s.stopAndFence(sl, *r); err != nil {
			return fmt.Errorf("close partition %s: %w", sl.p, err)
		}
		s.markVacated(sl, *r)
	}
	if gateErr != nil {
		return fmt.Errorf("close partition %s: %w", sl.p, gateErr)
	}
	s.names.release(r.Name, sl.p)
	sl.transition(onClosed, nil)
	sl.listing = listing{} // free the listing, which grows with the number of files
	return nil
}

func (s *Store) stopAndFence(sl *slot, r record) error {
	if r.Pending != nil {
		if left, err := s.leaveIfTakenOver(sl, sl.booking(cluster.MoveID(r.Identity))); left {
			return err
		}
	}
	// A file move's freeze has made the full checks, if its fence still stands. A close that fails is repeated in full.
	proven := sl.view.token != nil && *sl.view.token == sl.provenFreeze && !isFenceToken(sl.provenFreeze) &&
		!sl.files(r).inPlace()
	sl.provenFreeze = store.FreezeToken{}
	ctx, cancel := s.driverContext()
	defer cancel()
	if !s.names.takenByOther(r.Name, sl.p) {
		if err := s.exposeIfServed(sl.files(r), proven); err != nil {
			return err
		}
		if err := s.opts.Driver.Close(ctx, sl.partition(r)); err != nil {
			return err
		}
	}
	if err := s.fenceAndVerify(ctx, sl, r, whyClosed, proven); err != nil || r.Files != nil {
		return err
	}
	return s.undoArrival(r.Adopted)
}

// fenceAndVerify fences the copy's files and verifies that no process can still write to them. proven means that
// this has been verified behind the current fence, so that a quick check is enough.
func (s *Store) fenceAndVerify(ctx context.Context, sl *slot, r record, why string, proven bool) error {
	files, err := s.opts.Driver.Files(ctx, s.forListing(sl, r), 0)
	if err != nil {
		return err
	}
	at := sl.files(r)
	if why == whyFrozen {
		sl.atFreeze.Store(&atFreeze{r.Identity, slices.Clone(files.Omitted), treeaudit.Access(at.current())})
	}
	if err := errors.Join(sl.listing.probablyUnused(at.current(), files), s.checkStopped(r)); err != nil {
		return err
	}
	writers := openfiles.Writers
	if proven && !at.inPlace() {
		writers = openfiles.QuickWriters
	}
	if err := at.fence(fmt.Sprintf(why, at.away)); err != nil {
		return err
	}
	// Check again: a process may have opened a file between the first check and the rename.
	return blockIfUsed(writers(at.current(), omitted(files)))
}

func unused(dir string, files driver.Files) error {
	return blockIfUsed(openfiles.Writers(dir, omitted(files)))
}

// probablyUnused returns an error if a process can write to a file in dir, to avoid renaming a directory under a
// running service. In a large tree it checks only the most recently changed files, because clients are waiting and the
// check after the rename is the proof.
func (l *listing) probablyUnused(dir string, files driver.Files) error {
	const sample = 256
	if len(l.nodes) <= 4*sample {
		return unused(dir, files)
	}
	var paths []string
	for _, i := range newest(sample, len(l.nodes), func(i int) int64 { return l.nodes[i].stamp.changed }) {
		if path := string(l.nodes[i].Path); l.nodes[i].HasContent() && !files.IsOmitted(path) {
			paths = append(paths, path)
		}
	}
	return blockIfUsed(openfiles.WritersAmong(dir, paths))
}

func blockIfUsed(uses []openfiles.Use, err error) error {
	if err != nil {
		return err
	}
	if len(uses) > 0 {
		return cluster.Errorf(cluster.ReasonBlocked,
			"%s: the service has not exited, or another process uses its files", uses[0])
	}
	return nil
}

// SetOutbound implements store.PartitionStore. This store needs no lease: a copy is promoted without its source only by
// an operator, who confirms that the source is powered off.
func (s *Store) SetOutbound(p cluster.PartitionID, outbound bool) {
	if sl := s.slots.find(p); sl != nil {
		sl.replication.outbound.Store(outbound)
	}
}

func (s *Store) Freeze(ctx context.Context, p cluster.PartitionID, token store.FreezeToken) error {
	// The destination requests an offer just before the freeze, and every offer checks for neighbors. Only a file move
	// repeats the check, because it may have waited minutes in PrepareCutover since. Clients are served meanwhile.
	if r, open := s.slot(p).active(); open && !isFenceToken(token) && r.Replicating != token.MoveID {
		if blockers := s.neighborBlockers(ctx, s.slot(p), *r); len(blockers) > 0 {
			return blocked("%s", cmdline.Sprintf("%v", blockers[0]).Inline())
		}
	}
	if sl := s.slot(p); s.opts.BeforeFreeze != nil && !isFenceToken(token) && sl.serving() != nil {
		sl.freezing.Add(1)
		defer sl.freezing.Add(-1)
		s.opts.BeforeFreeze(ctx, p, token)
	}
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, open := sl.active()
	if r == nil || !open {
		return notOpen(p)
	}
	// Stopping a service can take longer than freezing a log, so use DriverTimeout instead of the caller's deadline.
	// Cancellation by the caller still applies.
	call, cancel := s.driverContext()
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) {
			cancel()
		}
	})()
	return s.freezeLocked(call, sl, *r, token)
}

func notOpen(p cluster.PartitionID) error {
	return cluster.Errorf(cluster.ReasonNotOwner, "partition %s is not open here", p)
}

func (s *Store) freezeLocked(ctx context.Context, sl *slot, r record, token store.FreezeToken) error {
	current := sl.view.token
	switch {
	case r.Released:
		return released(r)
	case supersedes(current, token):
		e := cluster.Errorf(cluster.ReasonHandoffRevoked, "partition %s is already frozen for move %d, handoff %d",
			sl.p, current.MoveID, current.Handoff)
		e.MoveID, e.Handoff = current.MoveID, current.Handoff
		return e
	case isFenceToken(token) && !r.Frozen:
		return nil // the service keeps running; see OpenFrozen
	case r.Stranded != nil && !r.Stranded.Complete && !isFenceToken(token) && r.DownMove != token.MoveID:
		// Invariant I2: opening this copy on another node would release the intact original.
		return cluster.Errorf(cluster.ReasonBlocked, "%s cannot move, because a failed start changed its files: %s",
			r.Name, r.Stranded.Cause)
	case current != nil, r.Stranded != nil:
		sl.transition(onFrozen, &token)
		return nil
	}
	if !isFenceToken(token) {
		if err := r.checkFenceable(); err != nil {
			return err
		}
		use := toFreeze
		if r.Replicating == token.MoveID {
			use = toCutOver
		}
		if err := s.relyOn(s.life, sl, use, token.MoveID); err != nil {
			return err
		}
		// The database may have been relocated since the offer, and the freeze would stop its unit.
		if err := s.checkNotRelocated(sl, r); err != nil {
			return err
		}
		var done context.CancelFunc
		ctx, done = sl.calls.during(ctx, token.MoveID)
		defer done()
	}
	sl.finish(&sl.view.thaw, nil)
	if !r.Frozen {
		sl.service.stoppedInMaintenance = s.supervisor.downForMaintenance(sl, r)
	}
	if err := s.closeGate(r); err != nil {
		return fmt.Errorf("freeze partition %s: %w", sl.p, err)
	}
	if err := sl.update(func(r *record) { r.Frozen = true }); err != nil {
		return fmt.Errorf("freeze partition %s: %w", sl.p, err)
	}
	// A frozen service must not be restarted, even if it had exited before the freeze.
	sl.transition(onFreezeBegun, nil)
	if err := s.stopWrites(ctx, sl, sl.current(), token); err != nil {
		// The service's state is unknown, so the copy counts as frozen until it is thawed.
		s.log.Warn("cannot freeze partition", zap.String("partition", r.Name), zap.Error(err))
		return fmt.Errorf("freeze partition %s: %w", sl.p, err)
	}
	sl.transition(onFrozen, &token)
	return nil
}

// stopWrites has the driver freeze the partition, and fences its directory.
func (s *Store) stopWrites(ctx context.Context, sl *slot, r record, token store.FreezeToken) error {
	if r.Replicating == token.MoveID && !isFenceToken(token) {
		return s.cutover(ctx, sl, r, token)
	}
	// A server that stayed frozen through the agent's restart is left alive, so that a thaw loads nothing.
	if paused, err := s.paused(ctx, sl, r); err != nil {
		return err
	} else if paused && isFenceToken(token) {
		at := sl.files(r)
		return at.fence(fmt.Sprintf(whyFrozen, at.away))
	}
	if err := s.stopPaused(sl, r); err != nil {
		return err
	}
	position, err := s.opts.Driver.Freeze(ctx, sl.partition(r))
	warning := cluster.Excerpt(s.opts.hooks().StopWarning(sl.partition(r)))
	if err == nil && (position > 0 || warning != r.StopWarning) {
		err = sl.update(func(r *record) { r.Position, r.StopWarning = cmp.Or(position, r.Position), warning })
	}
	if err == nil {
		err = s.fenceAndVerify(ctx, sl, r, whyFrozen, false)
	}
	if err == nil {
		sl.provenFreeze = token
	}
	return err
}

// supersedes reports whether current belongs to a later move or handoff than t.
func supersedes(current *store.FreezeToken, t store.FreezeToken) bool {
	return current != nil && (current.MoveID > t.MoveID || current.MoveID == t.MoveID && current.Handoff > t.Handoff)
}

// Thaw implements store.PartitionStore. Invariant I6: the caller has a committed revocation or cancellation.
func (s *Store) Thaw(p cluster.PartitionID, token store.FreezeToken) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	// A freeze that failed halfway has no token, so any thaw ends it.
	r, v, err := s.decideStart(sl, byThaw, sl.view.token != nil && *sl.view.token != token)
	if err != nil || v == verdictIgnore {
		return err
	}
	// Drop the token first. The service may start even if serve fails, so the next freeze must call the driver again.
	sl.transition(onThawBegun, nil)
	sl.begin(&sl.view.thaw)
	err = s.serve(sl, *r, v)
	if sl.finish(&sl.view.thaw, err) {
		s.log.Error("cannot restart the service after a failed move, retrying",
			zap.String("partition", r.Name), zap.Error(err))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("thaw partition %s: it stays down until this succeeds", p), err)
	}
	return nil
}

// thawStopped ends a freeze without starting the service. Look then reports the exit again.
func (s *Store) thawStopped(sl *slot, r record) error {
	if err := s.unfence(sl, r); err != nil {
		return err
	}
	if err := sl.update(func(r *record) { r.Frozen, r.Position = false, 0 }); err != nil {
		return err
	}
	s.noteUnitError(sl, s.openGate(sl))
	return nil
}

func (s *Store) Frozen(p cluster.PartitionID) *store.FreezeToken {
	sl := s.slot(p)
	sl.view.Lock()
	defer sl.view.Unlock()
	if sl.view.token == nil {
		return nil
	}
	return new(*sl.view.token)
}
