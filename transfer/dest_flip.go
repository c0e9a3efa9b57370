package transfer

import (
	"context"
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file interprets the control plane's responses about a move for its destination. Invariant I8: an error from
// these methods means that the outcome is unknown. Only a response of the state machine is final.

// flippedHere reports whether an outcome made this node the owner.
func (r *run) flippedHere(o *cluster.Outcome) bool {
	return o != nil && o.Destination == r.m.cfg.ID && o.Kind != cluster.OutcomeCancelled
}

func flipped(o *cluster.Outcome) move.FlipAnswered {
	return move.FlipAnswered{Epoch: o.Epoch, Forced: o.Kind == cluster.OutcomeForced}
}

// AwaitsFlip reports whether c is an installed copy whose move is not known to have flipped. The flip is journaled
// before the copy's pending mark is removed, and a resumed move trusts the journal.
func AwaitsFlip(j Journal, c store.Copy) (bool, error) {
	if c.Pending == nil {
		return false, nil
	}
	key := journalKey(movePrefix, c.Partition, c.Pending.MoveID)
	records, err := j.Load(key)
	if err != nil {
		return true, fmt.Errorf("load %s: %w", key, err)
	}
	if records[key] == nil {
		return true, nil
	}
	st, err := move.Decode(records[key])
	if err != nil {
		return true, fmt.Errorf("load %s: %w", key, err)
	}
	return !st.Flipped(), nil
}

// flip requests the flip of an installed copy.
func (r *run) flip(ctx context.Context, st move.State) (move.Event, error) {
	call, cancel := r.m.cfg.call(ctx)
	defer cancel()
	o, err := r.m.cfg.Control.CompleteMove(call, r.p, r.move, st.Handoff, st.Nonce)
	if lost := r.hit(faults.MoveFlipReply, st.Handoff); lost != nil {
		return nil, lost
	}
	return r.flipResult(ctx, o, err)
}

// forceFlip requests the forced promotion of an installed copy.
func (r *run) forceFlip(ctx context.Context, st move.State) (move.Event, error) {
	call, cancel := r.m.cfg.call(ctx)
	defer cancel()
	o, err := r.m.cfg.Control.ForceCompleteMove(call, ForceRequest{
		Partition: r.p, MoveID: r.move, SourceIncarnation: st.SourceIncarnation, StagedLEO: st.ForcedLEO,
		ReadHWM: st.ReadHWM, AcceptLoss: st.AcceptLoss,
	})
	if lost := r.hit(faults.MoveForceReply, 0); lost != nil {
		return nil, lost
	}
	return r.flipResult(ctx, o, err)
}

// flipResult converts a response to CompleteMove or ForceCompleteMove into an event.
func (r *run) flipResult(ctx context.Context, o cluster.Outcome, err error) (move.Event, error) {
	switch {
	case err == nil && r.flippedHere(&o):
		return flipped(&o), nil
	case err == nil:
		return move.FlipRefused{Message: "the move ended " + o.Kind.String(), Ended: true}, nil
	case !Definite(err):
		return nil, err
	}
	if e := cluster.AsError(err); r.flippedHere(e.Outcome) && e.Outcome.MoveID == r.move {
		return flipped(e.Outcome), nil
	}
	switch cluster.ReasonOf(err) {
	case cluster.ReasonMoveMismatch, cluster.ReasonNotFound, cluster.ReasonStaleEpoch:
		return r.notCurrent(ctx, err.Error())
	}
	return move.FlipRefused{Message: err.Error(), Outage: r.meter.overdue.Load()}, nil
}

// revoke forbids the handoff to flip, or finds that the flip has already happened.
func (r *run) revoke(ctx context.Context, h cluster.Handoff) (move.Event, error) {
	const revoked = "the handoff was revoked"
	call, cancel := r.m.cfg.call(ctx)
	defer cancel()
	ended, err := r.m.cfg.Control.RevokeHandoff(call, r.p, r.move, h, "the destination resolves an installed copy")
	switch {
	case Definite(err):
		return r.notCurrent(ctx, revoked)
	case err != nil:
		return nil, err
	case r.flippedHere(ended):
		return flipped(ended), nil
	}
	return move.FlipRefused{Message: revoked, Ended: ended != nil}, nil
}

// notCurrent handles a request that was refused because the move is not current. It reads whether the move flipped,
// which decides whether the copy is opened or rolled back.
func (r *run) notCurrent(ctx context.Context, message string) (move.Event, error) {
	v, err := r.read(ctx)
	switch {
	case err != nil:
		return nil, err
	case v.Mine:
		return move.FlipAnswered{Epoch: v.Epoch, Forced: v.Forced}, nil
	}
	return move.FlipRefused{Message: message, Ended: !v.Current}, nil
}

// read returns the state of the move from a linearizable read.
func (r *run) read(ctx context.Context) (e move.MoveRead, err error) {
	v, err := r.m.cfg.readMove(ctx, r.p, r.move)
	if refusal, ok := errors.AsType[*cluster.Error](err); ok && refusal.Cause == cluster.CauseMetadataPending {
		// A restore has ended the move, and its topic may never return. Release the copy, so that an operator can
		// discard it.
		return e, errors.Join(err, r.release())
	}
	if err != nil {
		return e, err
	}
	e = move.MoveRead{Current: v.Current, OwnerDead: v.Owner != nil && v.Owner.Status == cluster.NodeDead}
	switch {
	case r.flippedHere(v.Outcome):
		e.Mine, e.Epoch, e.Forced = true, v.Outcome.Epoch, v.Outcome.Kind == cluster.OutcomeForced
		e.Opened = v.Outcome.Opened
	case v.Assignment != nil && v.Assignment.Fresh > uint64(r.move):
		// Invariant I5: the partition was recreated, which cancels the move and may drop its outcome. Even if this node
		// is the new owner, it does not own the partition through this move.
	case v.Forgotten() && v.Assignment != nil && v.Assignment.Owner == r.m.cfg.ID:
		c, ok, err := r.m.cfg.activeCopy(r.p)
		if err != nil {
			return e, err
		}
		if ok && c.Identity > store.Identity(r.move) {
			// The partition arrived by a later move, which began after this one had ended.
			break
		}
		// The controllers forget a flip only after this node has reported the partition as open.
		e.Mine, e.Epoch, e.Opened = true, v.Assignment.OwnerEpoch, true
	}
	return e, nil
}
