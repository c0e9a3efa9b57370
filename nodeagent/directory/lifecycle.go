package directory

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// lifecycle starts, freezes, thaws and closes the service of an active copy. It orders the steps of the other parts,
// so that the record, the unit's gate and the fence never allow a second server (invariant I1). No other part calls it.
// A method that takes a partitionState expects the caller to hold ps.opMu.
type lifecycle struct {
	*base
	units       *unitGate
	host        *hostReport
	integrity   *integrity
	relocations *relocationWatch
	takeovers   *takeoverCheck
	auditor     *auditor
	warmSource  *warmSource
}

// lifecycleState is lifecycle's state of one partition. Except for the atomics, partitionState.opMu guards its fields.
type lifecycleState struct {
	// startError is the result of the latest start of the active copy.
	startError error
	// provenFreeze is the latest freeze that has checked every file for writers.
	provenFreeze store.FreezeToken
	// restarted is the result of the latest Restart.
	restarted restartResult
	// freezing counts the calls of Freeze in progress.
	freezing atomic.Int32
	// suspended is set while the copy stays closed for a backup. Writers hold opMu.
	suspended atomic.Pointer[suspension]
}

func (st *lifecycleState) startResult() error { return st.startError }

// forgetStart keeps the failed start of an earlier copy from counting against a copy that has just arrived.
func (st *lifecycleState) forgetStart() { st.startError = nil }

func (st *lifecycleState) isFreezing() bool { return st.freezing.Load() > 0 }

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
func (s *Store) Open(p cluster.PartitionID, _ cluster.Epoch) error {
	return s.lifecycle.open(p, byReconcile)
}

func (lc *lifecycle) open(p cluster.PartitionID, t startTrigger) error {
	// The check of a backup holds opMu, and must not occupy one of the agent's workers meanwhile.
	if err := lc.checkNotSuspended(lc.stateOf(p)); err != nil {
		return err
	}
	ps := lc.locked(p)
	defer ps.opMu.Unlock()
	if err := lc.checkNotSuspended(ps); err != nil {
		return err
	}
	r, v, err := lc.decideStart(ps, t, false)
	if t == byReconcile || v != verdictRefuse {
		ps.finish(&ps.view.closing, nil) // opening supersedes a failed close
	}
	return lc.completeOpen(ps, r, v, err)
}

// completeOpen acts on the result of decideStart, and records whether the copy is now open.
func (lc *lifecycle) completeOpen(ps *partitionState, r *record, v verdict, err error) error {
	if v == verdictIgnore || v == verdictRefuse {
		return err
	}
	if err == nil {
		err = lc.serve(ps, *r, v)
		ps.service.openErr = err
	}
	if err != nil {
		if r.Files != nil { // a copy that was never served here is left to the move or replacement that brought it
			ps.transition(onFailedOpen, nil)
		}
		return err
	}
	ps.transition(onOpened, nil)
	return nil
}

// serve carries out a verdict of mayStart. For verdictStart it lifts the fence, has the driver start the service unless
// one runs, clears Unopened and Frozen in the record, and opens the gate of a kept unit. It is idempotent.
func (lc *lifecycle) serve(ps *partitionState, r record, v verdict) (err error) {
	if v == verdictLeaveStopped {
		return lc.thawStopped(ps, r)
	}
	if !lc.names.acquire(r.Name, ps.p) {
		return cluster.Errorf(cluster.ReasonBlocked, "%s is still in use by a deleted topic", r.Name)
	}
	if v != verdictStart {
		return nil
	}
	if err := lc.finishCheck(ps); err != nil {
		return err
	}
	if err := lc.integrity.mayTouch(ps); err != nil {
		return err
	}
	if err := lc.clearVacated(ps, r); err != nil {
		return err
	}
	if err := cmp.Or(lc.units.keepUnit(ps, r), lc.unfence(ps, r)); err != nil {
		return err
	}
	defer func() {
		if err == nil {
			lc.units.servedInUnit(ps, r)
		}
	}()
	first := r.Files == nil
	same := lc.integrity.relyOn(lc.life, ps, toKeepTrust, 0) == nil
	replaced := !same && !lc.integrity.sameFiles(ps, ps.current())
	if err := lc.integrity.relyOn(lc.life, ps, toStart, 0); err != nil {
		return err
	}
	ctx, cancel := lc.driverContext()
	defer cancel()
	begun := time.Now()
	driver, _ := lc.supervisor.answers.status()
	runs, err := lc.alreadyRunning(ctx, ps, r)
	if err == nil && !runs {
		err = lc.start(ps, r)
	} else if err == nil {
		err = lc.auditor.beforeFirstStart(ps, r, true)
	}
	if err == nil {
		err = lc.integrity.noteLostWrites(ps, r)
	}
	if err != nil {
		return err
	}
	ps.service = service{driver: driver, opened: time.Now(), exits: ps.service.exits}
	lc.integrity.noteStarted(ps, same, replaced)
	lc.supervisor.answers.noteAlive()
	took := time.Since(begun) / time.Second * time.Second
	if runs {
		took = r.Opening
	}
	return lc.recordStart(ps, first, same, took)
}

// recordStart updates the record of a copy whose service runs again. first means that the copy had never been served,
// and same that its files were unchanged before the start.
func (lc *lifecycle) recordStart(ps *partitionState, first, same bool, took time.Duration) error {
	// Invariant I9: the service runs again, so the move must wait if the service exits once more. By then, an operator
	// could have restored a backup that is older than the destination's copy.
	ps.updateLater(func(r *record) { r.DownMove = 0 })

	r := ps.current()
	unmarked := r.adoptedAs() == "" && lc.opts.TopicAdopted(ps.p) // moved here by an older version
	recovered := r.Emptied != 0 && !emptied(r, ps.files(r).data)
	// An ordinary restart writes nothing, so that it needs neither a sync nor free space.
	changed := !same || r.Unopened || r.Frozen || r.Shared || r.YieldedTo != "" || r.Untried || unmarked || recovered
	slower := took >= max(2*r.Opening, time.Second) // than the estimates of moves assume
	if !changed && !slower {
		if first { // only the saved fingerprint shows that the copy has been served
			ps.flushOrWarn(lc.log)
		}
		return nil
	}
	return ps.update(func(r *record) {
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
func (lc *lifecycle) alreadyRunning(ctx context.Context, ps *partitionState, r record) (bool, error) {
	// A replicating driver finds the running server itself, and may have to lift the pause of a failed cutover.
	if r.Adopted == "" || !lc.opts.Starts || lc.replicates() {
		return false, nil
	}
	if r.Arrival != "" && r.Files == nil && !ps.awaitsBaseline() {
		return false, nil // what runs is left from a first start that has not succeeded
	}
	q := anyServer
	if ps.awaitsBaseline() {
		q = anyServerQuick // clients are waiting, and the copy has been fenced since it arrived
	}
	for end := time.Now().Add(lc.opts.EndTime); ; {
		users, err := lc.finder.find(r.Adopted, q)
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
func (lc *lifecycle) start(ps *partitionState, r record) error {
	if err := lc.auditor.beforeFirstStart(ps, r, false); err != nil {
		return err
	}
	if ps.lifecycle.startError != nil {
		if b, err := readBaseline(ps.activeDir()); err == nil {
			if d, _ := b.compare(ps.files(r).current()); d == driftTruncated {
				return fmt.Errorf("%w (not retried, because data files were damaged)", ps.lifecycle.startError)
			}
		}
	}
	loading := time.Duration(ps.at(activeLocation).bytes/readRate) * time.Second
	ctx, cancel := context.WithTimeout(lc.life, lc.opts.DriverTimeout+loading)
	defer cancel()
	ctx, done := ps.calls.during(ctx, cluster.MoveID(r.Identity))
	defer done()
	if ps.lifecycle.startError = lc.openDriver(ctx, ps, r); ps.lifecycle.startError != nil {
		return ps.lifecycle.startError
	}
	lc.auditor.saveReport(ps, r)
	if err := destroy.RemoveAll(filepath.Join(ps.activeDir(), baselineName), ownMetadata); err != nil {
		lc.log.Warn("cannot remove the baseline of a copy", zap.String("partition", r.Name), zap.Error(err))
	}
	return nil
}

// openDriver has the driver open a copy. A driver takes an empty directory for an unmounted disk, so the store skips
// that check for the directory that the service last ran on, and for a copy that arrived empty.
func (lc *lifecycle) openDriver(ctx context.Context, ps *partitionState, r record) error {
	p := ps.partition(r)
	if !r.Unopened && ps.integrity.loss() == nil && (r.Files.isOf(p.Directory) || r.Files == nil && r.RunsEmpty) {
		return lc.opts.hooks().Start(ctx, p)
	}
	return lc.opts.Driver.Open(ctx, p, r.Unopened)
}

// OpenFrozen implements store.PartitionStore. Invariant I7: a frozen copy stays frozen. A service that was not frozen
// keeps running, because handoffs from before the agent's restart are revoked and a flip needs a new freeze.
func (s *Store) OpenFrozen(p cluster.PartitionID, _ cluster.Epoch, token store.FreezeToken) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	r, v, err := s.lifecycle.decideStart(ps, byAgentRestart, !isFenceToken(token))
	if v != verdictIgnore {
		return s.lifecycle.completeOpen(ps, r, v, err)
	}
	if err := s.integrity.mayTouch(ps); err != nil {
		return err
	}
	ctx, cancel := s.driverContext()
	defer cancel()
	return s.lifecycle.freezeLocked(ctx, ps, *r, token)
}

// unfence makes the active copy's files available to its service. An operator's file under the fenced name does not
// prevent that, unless the copy may be fenced: it is frozen, or has never started.
func (lc *lifecycle) unfence(ps *partitionState, r record) error {
	at := ps.files(r)
	if r.Adopted == "" || !at.awayTaken() {
		return at.unfence()
	}
	if exists(filepath.Join(ps.activeDir(), baselineName)) || ps.awaitsBaseline() || r.Frozen {
		return blocked("the files of %s are in %s, and %s is in their way: rename or remove it",
			r.Name, at.away, at.data)
	}
	return nil
}
