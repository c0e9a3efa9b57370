package directory

import (
	"context"
	"strings"
	"sync"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/errtext"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Recovery implements store.Recoverable.
func (s *Store) Recovery(p cluster.PartitionID) store.Recovery { return recovery{s, s.stateOf(p)} }

// recovery is the handle through which a move interrupts the driver, or deals with a failed start, of one partition.
type recovery struct {
	s  *Store
	ps *partitionState
}

// interrupter cancels the driver call that holds a partition's opMu.
type interrupter struct {
	mu        sync.Mutex
	move      cluster.MoveID // the move that the running call belongs to
	cancel    context.CancelFunc
	cancelled cluster.MoveID // the move whose future calls are cancelled immediately
}

// during returns the context for a driver call that belongs to a move.
func (i *interrupter) during(ctx context.Context, move cluster.MoveID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.move, i.cancel = move, cancel
	if move == i.cancelled {
		cancel()
	}
	return ctx, cancel
}

func (c recovery) CancelFreeze(move cluster.MoveID) {
	i := &c.ps.calls
	i.mu.Lock()
	i.cancelled = max(i.cancelled, move)
	i.mu.Unlock()
	c.Interrupt(move)
}

func (c recovery) Interrupt(move cluster.MoveID) {
	i := &c.ps.calls
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.cancel != nil && i.move == move {
		i.cancel()
	}
}

// Strand leaves the copy in the state of an incomplete freeze, so that a move can read it.
func (c recovery) Strand(epoch cluster.Epoch, cause string) error {
	c.ps.opMu.Lock()
	defer c.ps.opMu.Unlock()
	return c.s.lifecycle.strand(c.ps, epoch, cause)
}

func (lc *lifecycle) strand(ps *partitionState, epoch cluster.Epoch, cause string) error {
	r, open := ps.active()
	if err := checkServable(ps.p, r); err != nil || open {
		return err // already stranded, or the service did start
	}
	// A failed start has an unknown outcome: the service may be running and accepting writes.
	if err := lc.closeLocked(ps); err != nil {
		return err
	}
	if err := lc.auditor.beforeFirstStart(ps, *r, false); err != nil {
		return err
	}
	d, detail := driftModified, "the state of the files before the start is unknown"
	b, err := readBaseline(ps.activeDir())
	if err == nil {
		d, detail = b.compare(ps.files(*r).current())
	}
	if unpromoted := lc.opts.extras().Unpromoted; unpromoted != nil && unpromoted(ps.files(*r).current()) {
		d = driftNone
	}
	if d == driftModified && b.Position > 0 {
		position, err := lc.checkedPosition(ps, *r)
		if err != nil {
			return err
		}
		if position >= b.Position {
			d = driftExtended
		}
	}
	if d > driftExtended {
		cause += "; " + detail
	}
	topic, _, _ := strings.Cut(r.Name, "/")
	cause = errtext.Only(ps.p.Topic, topic).ReplaceIDs(cause)
	stranding := &store.Stranding{
		Epoch: epoch, Cause: cluster.Excerpt(cause), Unchanged: d == driftNone, Complete: d <= driftExtended,
		Untruncated: d == driftModified,
	}
	if err := ps.update(func(r *record) { r.Frozen, r.Stranded = true, stranding }); err != nil {
		return err
	}
	ps.transition(onStranded, nil)
	lc.log.Error("service failed to start after a move and was stopped",
		zap.String("partition", r.Name), zap.String("cause", cause))
	return nil
}

// checkedPosition returns the position of a closed copy, or zero if the driver rejects it, and closes it again.
func (lc *lifecycle) checkedPosition(ps *partitionState, r record) (uint64, error) {
	if err := ps.files(r).unfence(); err != nil {
		return 0, err
	}
	ctx, cancel := lc.driverContext()
	defer cancel()
	position, err := lc.opts.Driver.Check(ctx, ps.partition(r))
	if err != nil {
		position = 0
	}
	return position, lc.closeLocked(ps)
}

func (c recovery) Resume() error {
	c.ps.opMu.Lock()
	defer c.ps.opMu.Unlock()
	return c.s.lifecycle.endStranding(c.ps)
}

// endStranding closes a stranded copy, so that the next Open tries to start its service again.
func (lc *lifecycle) endStranding(ps *partitionState) error {
	r, open := ps.active()
	switch {
	case r == nil || r.Stranded == nil:
		return nil
	case !open || ps.view.token != nil:
		return cluster.Errorf(cluster.ReasonBlocked, "%s is being moved to another node", r.Name)
	}
	ps.transition(onClosed, nil)
	ps.lifecycle.startError = nil
	err := ps.update(func(r *record) { r.Stranded, r.Frozen = nil, false })
	if err != nil {
		ps.transition(onStranded, nil)
	}
	return err
}

func (c recovery) Reinstate(id store.Identity) error {
	s, ps := c.s, c.ps
	ps.opMu.Lock()
	defer ps.opMu.Unlock()
	if r, _ := ps.active(); r != nil {
		if r.Identity == id {
			return nil
		}
		return occupied(ps.p, *r)
	}
	from := copyLocation{store.Quarantined, id}
	original := ps.at(from)
	if original == nil {
		return cluster.NotFound("partition %s has no copy with identity %d", ps.p, id)
	}
	if err := s.retireStandby(ps); err != nil {
		return err
	}
	if err := rename(s.root.dir(ps.p, from), ps.activeDir()); err != nil {
		return err
	}
	ps.source.forgetListing()
	ps.relocate(from, activeLocation, original)
	return nil
}
