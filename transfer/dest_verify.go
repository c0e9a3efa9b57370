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

// verify proves the staged copy. Invariant I5.
func (r *run) verify(ctx context.Context, h cluster.Handoff) (move.Event, error) {
	n, err := r.copier.prove(ctx)
	if err != nil {
		// Close the staging directory, so that the next attempt compares everything again and discards what differs.
		return nil, errors.Join(fmt.Errorf("verify: %w", err), r.release())
	}
	return move.Verified{Read: n}, r.hit(faults.MoveVerified, h)
}

func (r *run) install(h cluster.Handoff) (move.Event, error) {
	err := r.copier.install(store.Pending{MoveID: r.move, Handoff: h})
	if err == nil || r.copier.warm() {
		r.copier = nil
	}
	if err != nil {
		return nil, fmt.Errorf("install: %w", err)
	}
	return move.Succeeded{}, r.hit(faults.MoveInstalled, h)
}

func (r *run) rollback() (move.Event, error) {
	if err := r.release(); err != nil {
		return nil, err
	}
	if err := r.m.cfg.Store.Rollback(r.p, r.move); err != nil {
		return nil, fmt.Errorf("roll back: %w", err)
	}
	r.forgetStaged()
	return move.Succeeded{}, nil
}
