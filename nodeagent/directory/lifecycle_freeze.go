package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func (s *Store) Freeze(ctx context.Context, p cluster.PartitionID, token store.FreezeToken) error {
	return s.lifecycle.freeze(ctx, p, token)
}

func (lc *lifecycle) freeze(ctx context.Context, p cluster.PartitionID, token store.FreezeToken) error {
	// The destination requests an offer just before the freeze, and every offer checks for neighbors. Only a file move
	// repeats the check, because it may have waited minutes in PrepareCutover since. Clients are served meanwhile.
	if r, open := lc.slot(p).active(); open && !isFenceToken(token) && r.Replicating != token.MoveID {
		if blockers := lc.host.neighborBlockers(ctx, lc.slot(p), *r); len(blockers) > 0 {
			return blocked("%s", cmdline.Sprintf("%v", blockers[0]).Inline())
		}
	}
	if sl := lc.slot(p); lc.opts.BeforeFreeze != nil && !isFenceToken(token) && sl.serving() != nil {
		sl.lifecycle.freezing.Add(1)
		defer sl.lifecycle.freezing.Add(-1)
		lc.opts.BeforeFreeze(ctx, p, token)
	}
	sl := lc.locked(p)
	defer sl.structure.Unlock()
	r, open := sl.active()
	if r == nil || !open {
		return notOpen(p)
	}
	// Stopping a service can take longer than freezing a log, so use DriverTimeout instead of the caller's deadline.
	// Cancellation by the caller still applies.
	call, cancel := lc.driverContext()
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) {
			cancel()
		}
	})()
	return lc.freezeLocked(call, sl, *r, token)
}

func notOpen(p cluster.PartitionID) error {
	return cluster.Errorf(cluster.ReasonNotOwner, "partition %s is not open here", p)
}

func (lc *lifecycle) freezeLocked(ctx context.Context, sl *slot, r record, token store.FreezeToken) error {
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
		if err := lc.integrity.relyOn(lc.life, sl, use, token.MoveID); err != nil {
			return err
		}
		// The database may have been relocated since the offer, and the freeze would stop its unit.
		if err := lc.relocations.checkNotRelocated(sl, r); err != nil {
			return err
		}
		var done context.CancelFunc
		ctx, done = sl.calls.during(ctx, token.MoveID)
		defer done()
	}
	sl.finish(&sl.view.thaw, nil)
	if !r.Frozen {
		sl.service.stoppedInMaintenance = lc.supervisor.downForMaintenance(sl, r)
	}
	if err := lc.units.closeGate(r); err != nil {
		return fmt.Errorf("freeze partition %s: %w", sl.p, err)
	}
	if err := sl.update(func(r *record) { r.Frozen = true }); err != nil {
		return fmt.Errorf("freeze partition %s: %w", sl.p, err)
	}
	// A frozen service must not be restarted, even if it had exited before the freeze.
	sl.transition(onFreezeBegun, nil)
	if err := lc.stopWrites(ctx, sl, sl.current(), token); err != nil {
		// The service's state is unknown, so the copy counts as frozen until it is thawed.
		lc.log.Warn("cannot freeze partition", zap.String("partition", r.Name), zap.Error(err))
		return fmt.Errorf("freeze partition %s: %w", sl.p, err)
	}
	sl.transition(onFrozen, &token)
	return nil
}

// stopWrites has the driver freeze the partition, and fences its directory.
func (lc *lifecycle) stopWrites(ctx context.Context, sl *slot, r record, token store.FreezeToken) error {
	if r.Replicating == token.MoveID && !isFenceToken(token) {
		return lc.warmSource.cutover(ctx, sl, r, token)
	}
	// A server that stayed frozen through the agent's restart is left alive, so that a thaw loads nothing.
	if paused, err := lc.warmSource.paused(ctx, sl, r); err != nil {
		return err
	} else if paused && isFenceToken(token) {
		at := sl.files(r)
		return at.fence(fmt.Sprintf(whyFrozen, at.away))
	}
	if err := lc.warmSource.stopPaused(sl, r); err != nil {
		return err
	}
	position, err := lc.opts.Driver.Freeze(ctx, sl.partition(r))
	warning := cluster.Excerpt(lc.opts.hooks().StopWarning(sl.partition(r)))
	if err == nil && (position > 0 || warning != r.StopWarning) {
		err = sl.update(func(r *record) { r.Position, r.StopWarning = cmp.Or(position, r.Position), warning })
	}
	if err == nil {
		err = lc.fenceAndVerify(ctx, sl, r, whyFrozen, false)
	}
	if err == nil {
		sl.lifecycle.provenFreeze = token
	}
	return err
}

// supersedes reports whether current belongs to a later move or handoff than t.
func supersedes(current *store.FreezeToken, t store.FreezeToken) bool {
	return current != nil && (current.MoveID > t.MoveID || current.MoveID == t.MoveID && current.Handoff > t.Handoff)
}

// Thaw implements store.PartitionStore. Invariant I6: the caller has a committed revocation or cancellation.
func (s *Store) Thaw(p cluster.PartitionID, token store.FreezeToken) error {
	return s.lifecycle.thaw(p, token)
}

func (lc *lifecycle) thaw(p cluster.PartitionID, token store.FreezeToken) error {
	sl := lc.locked(p)
	defer sl.structure.Unlock()
	// A freeze that failed halfway has no token, so any thaw ends it.
	r, v, err := lc.decideStart(sl, byThaw, sl.view.token != nil && *sl.view.token != token)
	if err != nil || v == verdictIgnore {
		return err
	}
	// Drop the token first. The service may start even if serve fails, so the next freeze must call the driver again.
	sl.transition(onThawBegun, nil)
	sl.begin(&sl.view.thaw)
	err = lc.serve(sl, *r, v)
	if sl.finish(&sl.view.thaw, err) {
		lc.log.Error("cannot restart the service after a failed move, retrying",
			zap.String("partition", r.Name), zap.Error(err))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("thaw partition %s: it stays down until this succeeds", p), err)
	}
	return nil
}

// thawStopped ends a freeze without starting the service. Look then reports the exit again.
func (lc *lifecycle) thawStopped(sl *slot, r record) error {
	if err := lc.unfence(sl, r); err != nil {
		return err
	}
	if err := sl.update(func(r *record) { r.Frozen, r.Position = false, 0 }); err != nil {
		return err
	}
	lc.units.noteUnitError(sl, lc.units.openGate(sl))
	return nil
}

func (s *Store) Frozen(p cluster.PartitionID) *store.FreezeToken { return s.slot(p).freezeToken() }
