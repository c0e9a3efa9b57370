package directory

import (
	"context"
	"errors"

	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
)

// hooks returns what the driver does beyond the public contract.
func (o *Options) hooks() contract.Hooks { return o.abilities.Hooks }

// extras returns the hooks that only this driver has.
func (o *Options) extras() contract.Extras { return o.abilities.Extras }

// paused reports whether the copy's server is alive in the freeze of a warm move.
func (s *Store) paused(ctx context.Context, sl *slot, r record) (bool, error) {
	if !s.FreezesInMemory() || !r.Frozen || r.Replicating == 0 {
		return false, nil
	}
	return s.opts.extras().Pauses.Paused(ctx, sl.partition(r), sl.files(r).current())
}

// confirmPause runs after the fence. Invariant I1: a server that crashed before it may have been restarted unfrozen.
// The standby outlasts that failure; see checkNoLostWrites.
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

// settle removes what moves have left on a served partition. The caller holds sl.structure.
func (s *Store) settle(sl *slot, r record) error {
	settle := s.opts.extras().Settle
	if err := s.undoReplication(sl); err != nil || settle == nil {
		return err
	}
	ctx, cancel := s.driverContext()
	defer cancel()
	return settle(ctx, sl.partition(r))
}
