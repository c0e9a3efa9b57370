package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/internal/telemetry/tracing"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// opener starts serving a copy after the flip, and handles a failed start. Only the work in flight may call it.
type opener struct {
	*inbound
	link     *link
	survivor *survivor
	// strandingRecorded means that the controllers have applied the latest report of a failed start.
	strandingRecorded bool
}

// openOrReturn opens the copy after its flip, and gives the partition back if the service does not start.
func (o *opener) openOrReturn(ctx context.Context, st move.State) (move.Event, error) {
	rec := o.recovery()
	if rec == nil {
		return o.open(st)
	}
	// Invariant I1: only the attempt that directly follows the flip may assume that this node is the owner.
	if !followsFlip(st) {
		if err := o.mayOpen(ctx, st, rec); err != nil {
			return nil, err
		}
	}
	begun := o.m.cfg.Runtime.Now()
	event, cause := o.open(st)
	quick := o.m.cfg.Runtime.Now()-begun < quickFailure && !errors.Is(cause, context.Canceled)
	if cause == nil || ctx.Err() != nil || !st.Revertible || quick && st.Failures == 0 {
		return event, cause
	}
	v, err := o.m.cfg.readMove(ctx, o.p, o.move)
	if err == nil && v.Revertible {
		// The next attempt finds the copy stranded and reports it.
		err = rec.Strand(v.Assignment.Epoch, cause.Error())
	}
	return nil, errors.Join(cause, err)
}

// followsFlip reports whether this is the first attempt to open the copy, in the process that saw its freeze.
func followsFlip(st move.State) bool { return st.FrozenAt > 0 && st.Failures == 0 }

// openCopy opens the copy. A log with records also takes over the source's consumers.
func (o *opener) openCopy(st move.State) error {
	open := func() error { return o.m.cfg.Open(o.p, st.Epoch) }
	if o.m.cfg.TakeOver == nil || !followsFlip(st) || st.Forced || st.ReadHWM == 0 || !o.movesLog() {
		return open()
	}
	return o.m.cfg.TakeOver(o.p, o.sourceID, store.FreezeToken{MoveID: o.move, Handoff: st.Handoff}, open)
}

func (o *opener) open(st move.State) (move.Event, error) {
	err := o.openCopy(st)
	if cluster.ReasonOf(err) == cluster.ReasonFrozen {
		// Invariant I1: a later move has frozen this copy, so it was opened before. This call is a repeat after a
		// restart or from a lagging watch, and the later move decides whether the copy is served.
		return move.Succeeded{}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open partition %s: %w", o.p, err)
	}
	if o.m.cfg.OnOpened != nil {
		o.m.cfg.OnOpened(o.p, st.Epoch)
	}
	return move.Succeeded{}, o.hit(faults.MoveOpened, 0)
}

// notifyTimeout is the timeout of NotifyOpened. It is short because the source also learns of the flip from its watch.
const notifyTimeout = time.Second

// report reports the opened partition to the control plane and then notifies the source. A refusal means that the owner
// has changed again, so the report is no longer needed.
func (o *opener) report(ctx context.Context, st move.State) (move.Event, error) {
	call, cancel := o.m.cfg.call(ctx)
	defer cancel()
	stats := st.Stats
	if services := o.abilities().Directory; services != nil {
		stats.StopWarning = services.StopWarning(o.p)
	}
	if err := o.m.cfg.Control.ReportOpened(call, o.p, st.Epoch, o.move, &stats); err != nil {
		if !Definite(err) {
			return nil, fmt.Errorf("report opened: %w", err)
		}
		o.log.Info("report of an opened partition refused", zap.Error(err))
	}
	o.log.Info("partition moved here", zap.String("from", string(o.sourceID)),
		zap.Uint64("bytes", uint64(stats.Bytes)), zap.Duration("took", stats.Duration), zap.Duration("frozen",
			stats.Freeze),
		zap.Uint32("passes", stats.Passes), zap.Uint32("attempts", stats.Attempts), zap.Bool("forced", st.Forced),
		tracing.ID(ctx))
	if err := o.saveArrival(ctx); err != nil {
		// Not fatal: the store can still describe the arrival for as long as the copy stays on this node.
		o.log.Warn("cannot journal what arrived for the audit", zap.Error(err))
	}
	if err := o.hit(faults.MoveReported, 0); err != nil {
		return nil, err
	}
	// The source of an empty log has nothing stale to serve, so it can wait for its watch to show the flip.
	if st.Forced || st.ReadHWM == 0 && o.movesLog() {
		return move.Succeeded{}, nil
	}
	if _, err := askSource(ctx, o.link, notifyTimeout, peer.NotifyOpened,
		&nodev1.NotifyOpenedRequest{Move: moveRef(o.p, o.move)}); err != nil {
		o.log.Debug("notify the source", zap.Error(err))
	}
	return move.Succeeded{}, nil
}
