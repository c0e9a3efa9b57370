package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file holds the failure paths of partitions whose freeze stops a service (store.Recoverable). Before the flip,
// a failed attempt releases the source immediately. After the flip, a failed start gives the partition back.

// OpenFailureReporter is an optional interface of a ControlPlane. It is required if ReadMove sets Revertible.
type OpenFailureReporter interface {
	// ReportOpenFailed reports a stranded copy. It is refused unless the assignment is still at s.Epoch.
	ReportOpenFailed(ctx context.Context, p cluster.PartitionID, move cluster.MoveID, s store.Stranding) error
}

// MeasuredOpenFailureReporter is an optional interface of a ControlPlane, used instead of OpenFailureReporter. With it,
// the history has the downtime of a move that was returned.
type MeasuredOpenFailureReporter interface {
	// ReportMeasuredOpenFailure is ReportOpenFailed with the move's measurements up to the flip.
	ReportMeasuredOpenFailure(
		ctx context.Context, p cluster.PartitionID, move cluster.MoveID, s store.Stranding, stats cluster.MoveStats,
	) error
}

const (
	// quickFailure is how soon a first start must fail for a second attempt to be worth the downtime.
	quickFailure = 5 * time.Second
	// freezeField marks the refusal of a source that tried to freeze and failed.
	freezeField = "freeze"
)

var errAbandoned = errors.New("this node no longer owns the partition through this move")

// releaseSource asks the source to reopen after an attempt has failed during the freeze. It reports whether the
// failure cost downtime and is likely to recur. A lost request is harmless, because the freeze also expires.
func (l *link) releaseSource(ctx context.Context, st move.State, cause error) (outage bool) {
	if ctx.Err() != nil || l.recovery() == nil || errors.As(cause, new(beforeFreezeError)) {
		return false
	}
	switch st.Phase {
	case move.Preparing:
		var refusal *cluster.Error
		return errors.As(cause, &refusal) && refusal.Field == freezeField || errors.Is(cause, context.DeadlineExceeded)
	case move.CopyingTail, move.Verifying, move.Installing:
		req := &nodev1.KeepFrozenRequest{
			Move: moveRef(l.p, l.move), Handoff: uint32(st.Handoff), Abort: cluster.Excerpt(cause.Error()),
		}
		_, err := askSource(ctx, l, defaultCallTimeout, peer.KeepFrozen, req)
		if err != nil {
			l.log.Debug("abort the handoff", zap.Error(err))
		}
		// A tail that failed because the source went away says nothing about the next attempt.
		return err == nil || st.Phase != move.CopyingTail
	}
	return false
}

// Interrupt aborts a running check or start of a move's copy. After the flip, the partition then returns to its source.
func (m *Mover) Interrupt(p cluster.PartitionID, id cluster.MoveID) {
	if rec := m.cfg.stores().RecoveryOf(p); rec != nil {
		rec.Interrupt(id)
	}
}

// mayOpen returns nil if the service may be started. It reports a stranded copy and applies the controllers' decision.
func (o *opener) mayOpen(ctx context.Context, st move.State, rec store.Recovery) error {
	c, _, err := o.m.cfg.activeCopy(o.p)
	if err != nil {
		return err
	}
	v, read, err := o.m.cfg.readEvidence(ctx, o.p, o.move)
	if err != nil {
		return err
	}
	a := v.Assignment
	switch {
	case a == nil:
		return errAbandoned
	case a.Owner != o.m.cfg.ID:
		return o.abandon(ctx, c, v, read)
	case a.Fresh != 0 || a.OwnerEpoch != st.Epoch && c.Stranded == nil:
		return errAbandoned // replaced, or confirmed after a restore: the reconciler takes over
	case c.Stranded == nil:
		return nil
	case a.Failure.Stranded:
		o.strandingRecorded = true
		return errors.New(c.Stranded.Cause)
	case o.mayResume(v, *c.Stranded):
		if err := rec.Resume(); err != nil {
			return err
		}
		o.strandingRecorded = false
		return nil
	}
	report := *c.Stranded
	report.Epoch = a.Epoch
	call, cancel := o.m.cfg.call(ctx)
	defer cancel()
	switch control := o.m.cfg.Control.(type) {
	case MeasuredOpenFailureReporter:
		err = control.ReportMeasuredOpenFailure(call, o.p, o.move, report, st.Stats)
		o.strandingRecorded = err == nil
	case OpenFailureReporter:
		err = control.ReportOpenFailed(call, o.p, o.move, report)
		o.strandingRecorded = err == nil
	}
	return errors.Join(errors.New(report.Cause), err)
}

// mayResume reports whether a stranded copy may start again, given that the controllers do not list it as stranded.
//
// Invariant I1: it may start only when no report in flight can still be applied.
func (o *opener) mayResume(v MoveView, s store.Stranding) bool {
	a := v.Assignment
	if a.Opened || v.Outcome == nil {
		return true // the move can no longer be rolled back
	}
	// Invariant I2: a damaged copy needs an operator's retry, which clears a recorded failure. The epoch alone does not
	// show that, because any change of the assignment advances it.
	return !a.Moving() && a.Epoch > s.Epoch && (s.Complete || o.strandingRecorded)
}

// abandon ends a move whose partition belongs to another node again. Invariant I9: the copy is deleted only if it
// equals the original, and the owner confirms that it serves the original with all its writes.
func (o *opener) abandon(ctx context.Context, c store.Copy, v MoveView, read copies.Reading) error {
	if c.Identity != store.Identity(o.move) {
		return errAbandoned // the move's copy is gone
	}
	verdict, err := o.survivor.inquire(ctx, c, v, read, false)
	if verdict.Step != copies.Delete {
		return cmp.Or(err, errAbandoned)
	}
	if err := o.m.cfg.confirmOwner(ctx, v.Owner, o.p); err != nil {
		return err
	}
	if err := destroy.Copy(o.m.cfg.Store, verdict.Deletion()); err != nil {
		return err
	}
	return errAbandoned
}

// reinstate hands the original copy of a reverted move back to the agent, which opens it like any partition it owns.
func (r *Reclaimer) reinstate(m Marker) (time.Duration, error) {
	if r.Busy != nil && r.Busy(m.Partition) {
		return pollAfter, nil // a cancelled move back to this node is still working on the partition
	}
	if rec := r.stores().RecoveryOf(m.Partition); rec != nil {
		if err := rec.Reinstate(m.Identity); err != nil {
			return 0, fmt.Errorf("reinstate the original copy: %w", err)
		}
	}
	for _, ended := range r.source.EndedOf(m.Partition) {
		if ended.Identity != m.Identity || ended.MoveID > m.MoveID {
			continue
		}
		if err := r.source.Forget(ended); err != nil {
			return 0, err
		}
		r.forget(ended)
	}
	r.logOf(m.Partition, m.MoveID).Warn("move rolled back, reopening the original copy")
	if changed := r.source.cfg.OnEnded; changed != nil {
		changed(m.Partition)
	}
	return 0, nil
}
