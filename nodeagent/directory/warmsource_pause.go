package directory

import (
	"context"
	"errors"
)

// paused reports whether the copy's server is alive in the freeze of a warm move.
func (w *warmSource) paused(ctx context.Context, ps *partitionState, r record) (bool, error) {
	if !w.freezesInMemory() || !r.Frozen || r.Replicating == 0 {
		return false, nil
	}
	return w.opts.extras().Pauses.Paused(ctx, ps.partition(r), ps.files(r).current())
}

// confirmPause returns an error if a server that freezes in memory is no longer paused. It runs after the fence,
// because a server that crashed earlier may have been restarted unfrozen (I1). The standby survives that failure; see
// checkNoLostWrites.
func (w *warmSource) confirmPause(ctx context.Context, ps *partitionState, r record) error {
	if !w.freezesInMemory() {
		return nil
	}
	paused, err := w.paused(ctx, ps, r)
	if err == nil && !paused {
		err = errors.New("the server exited or restarted during the freeze")
	}
	return err
}

// stopPaused ends a frozen server without lifting the fence. Invariant I1: the partition may have a new owner.
func (w *warmSource) stopPaused(ps *partitionState, r record) error {
	if !w.freezesInMemory() || !r.Frozen || w.names.takenByOther(r.Name, ps.p) {
		return nil
	}
	return w.opts.extras().Pauses.StopPaused(w.life, ps.partition(r), ps.files(r).current())
}
