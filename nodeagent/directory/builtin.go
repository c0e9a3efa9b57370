package directory

import (
	"context"
	"errors"

	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
)

// hooks returns the driver's internal calls, which the public driver interface lacks.
func (o *Options) hooks() contract.Hooks { return o.abilities.Hooks }

// extras returns the driver's optional hooks. A hook that the driver lacks is nil.
func (o *Options) extras() contract.Extras { return o.abilities.Extras }

// paused reports whether the copy's server is alive in the freeze of a warm move.
func (s *Store) paused(ctx context.Context, sl *slot, r record) (bool, error) {
	if !s.FreezesInMemory() || !r.Frozen || r.Replicating == 0 {
		return false, nil
	}
	return s.opts.extras().Pauses.Paused(ctx, sl.partition(r), sl.files(r).current())
}

// confirmPause returns an error if a server that freezes in memory is no longer paused. It runs after the fence,
// because a server that crashed earlier may have been restarted unfrozen (I1). The standby survives that failure; see
// checkNoLostWrites.
func (s *Store) confirmPause(ctx context.Context, sl *slot, r record) error {
	if !s.FreezesInMemory() {
		return nil
	}
	paused, err := s.paused(ctx, sl, r)
	if err == nil && !paused {
		err = errors.New("the server exited or restarted during the freeze")
	}
	return err
}

// stopPaused ends a frozen server without lifting the fence. Invariant I1: the partition may have a new owner.
func (s *Store) stopPaused(sl *slot, r record) error {
	if !s.FreezesInMemory() || !r.Frozen || s.names.takenByOther(r.Name, sl.p) {
		return nil
	}
	return s.opts.extras().Pauses.StopPaused(s.life, sl.partition(r), sl.files(r).current())
}

// settle undoes a served partition's preparation for a warm move, and waits until the service needs nothing more from
// the driver. The caller holds sl.structure.
func (s *Store) settle(sl *slot, r record) error {
	settle := s.opts.extras().Settle
	if err := s.undoReplication(sl); err != nil || settle == nil {
		return err
	}
	ctx, cancel := s.driverContext()
	defer cancel()
	return settle(ctx, sl.partition(r))
}
