package directory

import (
	"context"
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// ForecastDown implements extension.DownSource.
func (s *Store) ForecastDown(ctx context.Context, p cluster.PartitionID) (*store.Offer, error) {
	ps := s.locked(p)
	r := s.lifecycle.stopped(ps)
	var err error
	if r != nil {
		err = s.lifecycle.checkMovableDown(ps)
	}
	ps.opMu.Unlock()
	switch {
	case r == nil:
		return s.Offer(ctx, p, 0)
	case err != nil:
		plan := store.Plan{Blockers: []string{err.Error()}}
		return &store.Offer{Plan: plan, Fallback: plan}, nil
	}
	return s.offerDown(ctx, ps, *r, 0)
}

// offerDown is Offer for a service that is down.
func (s *Store) offerDown(
	ctx context.Context, ps *partitionState, r record, move cluster.MoveID,
) (*store.Offer, error) {
	ps.opMu.Lock() // an attempt to start the service changes its files
	if s.lifecycle.stopped(ps) == nil {
		ps.opMu.Unlock()
		return nil, fmt.Errorf("the service of %s has just started again", r.Name)
	}
	if err := s.relocations.checkNotRelocated(ps, ps.current()); err != nil {
		ps.opMu.Unlock()
		return nil, err
	}
	offer, err := s.checkedOffer(s.opts.hooks().OfferDown(ctx, ps.partition(r)))
	ps.opMu.Unlock()
	if err != nil {
		return nil, fmt.Errorf("preflight of %s on the source: %w", r.Name, err)
	}
	offer.Plan = driver.Plan{Reason: "the service is down", Blockers: offer.Blockers, Notes: offer.Notes}
	out, err := s.completeOffer(ctx, ps, r, move, offer)
	if err == nil {
		out.Pause, out.Fallback.Pause = 0, 0 // the move adds no downtime, so max_pause must not block it
	}
	return out, err
}

// explainDown extends the error of a move that waits for its service to start, with how to move the files instead.
func (s *Store) explainDown(ps *partitionState, r record, err error) error {
	if !s.IsDown(ps.p) || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w; this move waits for the service to start (to move its files instead: cancel the move if "+
		"an operator started it, and run %s)", err, cmdline.MoveStart.With(r.Name, "--to", "NODE"))
}
