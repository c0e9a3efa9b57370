package directory

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// An operator's move may copy the files of a service that is down. It is an ordinary file move, except that the
// driver's checks read the files. The agent keeps trying to start the service until the freeze.
//
// Invariant I9: only a move that began while the service was down qualifies. The destination of an earlier one may hold
// newer data than the files.

var _ extension.DownSource = (*Store)(nil)

// IsDown implements extension.DownSource.
func (s *Store) IsDown(p cluster.PartitionID) bool {
	sl := s.slots.find(p)
	return s.opts.Starts && sl != nil && sl.awaitingStart() != nil
}

// stopped is like awaitingStart, but returns nil if the service runs although the copy cannot be opened, as when the
// service rejects the driver's login. The caller holds sl.structure.
func (s *Store) stopped(sl *slot) *record {
	r := sl.awaitingStart()
	if r == nil || s.supervisor.serverRuns(sl.files(*r).data) {
		return nil
	}
	return r
}

// checkMovableDown returns why the files of a service that is down must not move. The caller holds sl.structure.
func (s *Store) checkMovableDown(sl *slot) error {
	if err := s.relyOn(s.life, sl, toMoveDown, 0); err != nil {
		return err
	}
	return s.checkNotRelocated(sl, sl.current())
}

// AdmitDown implements extension.DownSource.
func (s *Store) AdmitDown(p cluster.PartitionID, move cluster.MoveID) error {
	sl := s.locked(p)
	changed, err := s.admitDown(sl, move)
	sl.structure.Unlock()
	if changed {
		s.opts.Ended(p, true)
	}
	return err
}

// AdmitStranded implements extension.DownSource.
func (s *Store) AdmitStranded(p cluster.PartitionID, move cluster.MoveID) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, _ := sl.active()
	if r == nil || r.Stranded == nil || r.DownMove == move {
		return nil
	}
	return sl.update(func(r *record) { r.DownMove = move })
}

// admitDown lets a move copy the files of a stopped service, unless the move began while the service ran. changed means
// that a failed open or thaw now counts as an exit, which the caller must report to the agent.
func (s *Store) admitDown(sl *slot, move cluster.MoveID) (changed bool, err error) {
	r := s.stopped(sl)
	if r == nil || move <= r.LastMove && !r.movesWhileDown(move) {
		return false, nil
	}
	if r.DownMove != move {
		if err := s.checkMovableDown(sl); err != nil {
			return false, err
		}
		if err := sl.update(func(r *record) { r.DownMove = move }); err != nil {
			return false, err
		}
		s.log.Info("moving the files of a service that is down", zap.String("partition", r.Name))
	}
	if sl.view.state == stateExited {
		return false, nil
	}
	if err := s.thawStopped(sl, *r); err != nil {
		return false, err
	}
	sl.finish(&sl.view.thaw, nil)
	sl.transition(onExit, nil)
	return true, nil
}

// movesWhileDown reports whether a move may copy the files while the service is down.
func (r record) movesWhileDown(move cluster.MoveID) bool {
	return move != 0 && r.DownMove == move && r.Replicating != move
}

// ForecastDown implements extension.DownSource.
func (s *Store) ForecastDown(ctx context.Context, p cluster.PartitionID) (*store.Offer, error) {
	sl := s.locked(p)
	r := s.stopped(sl)
	var err error
	if r != nil {
		err = s.checkMovableDown(sl)
	}
	sl.structure.Unlock()
	switch {
	case r == nil:
		return s.Offer(ctx, p, 0)
	case err != nil:
		plan := store.Plan{Blockers: []string{err.Error()}}
		return &store.Offer{Plan: plan, Fallback: plan}, nil
	}
	return s.offerDown(ctx, sl, *r, 0)
}

// offerDown is Offer for a service that is down.
func (s *Store) offerDown(ctx context.Context, sl *slot, r record, move cluster.MoveID) (*store.Offer, error) {
	sl.structure.Lock() // an attempt to start the service changes its files
	if s.stopped(sl) == nil {
		sl.structure.Unlock()
		return nil, fmt.Errorf("the service of %s has just started again", r.Name)
	}
	if err := s.checkNotRelocated(sl, r); err != nil {
		sl.structure.Unlock()
		return nil, err
	}
	offer, err := s.checkedOffer(s.opts.hooks().OfferDown(ctx, sl.partition(r)))
	sl.structure.Unlock()
	if err != nil {
		return nil, fmt.Errorf("preflight of %s on the source: %w", r.Name, err)
	}
	offer.Plan = driver.Plan{Reason: "the service is down", Blockers: offer.Blockers, Notes: offer.Notes}
	out, err := s.completeOffer(ctx, sl, r, move, offer)
	if err == nil {
		out.Pause, out.Fallback.Pause = 0, 0 // the move adds no downtime, so max_pause must not block it
	}
	return out, err
}

// explainDown extends the error of a move that waits for its service to start, with how to move the files instead.
func (s *Store) explainDown(sl *slot, r record, err error) error {
	if !s.IsDown(sl.p) || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w; this move waits for the service to start (to move its files instead: cancel the move if "+
		"an operator started it, and run %s)", err, cmdline.MoveStart.With(r.Name, "--to", "NODE"))
}
