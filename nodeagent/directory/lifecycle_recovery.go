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
func (s *Store) Recovery(p cluster.PartitionID) store.Recovery { return recovery{s, s.slot(p)} }

type recovery struct {
	s  *Store
	sl *slot
}

// interrupter cancels the driver call that holds a slot's structure lock.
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
	i := &c.sl.calls
	i.mu.Lock()
	i.cancelled = max(i.cancelled, move)
	i.mu.Unlock()
	c.Interrupt(move)
}

func (c recovery) Interrupt(move cluster.MoveID) {
	i := &c.sl.calls
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.cancel != nil && i.move == move {
		i.cancel()
	}
}

// Strand leaves the copy in the state of an incomplete freeze, so that a move can read it.
func (c recovery) Strand(epoch cluster.Epoch, cause string) error {
	c.sl.structure.Lock()
	defer c.sl.structure.Unlock()
	return c.s.lifecycle.strand(c.sl, epoch, cause)
}

func (lc *lifecycle) strand(sl *slot, epoch cluster.Epoch, cause string) error {
	r, open := sl.active()
	if err := checkServable(sl.p, r); err != nil || open {
		return err // already stranded, or the service did start
	}
	// A failed start has an unknown outcome: the service may be running and accepting writes.
	if err := lc.closeLocked(sl); err != nil {
		return err
	}
	if err := lc.auditor.beforeFirstStart(sl, *r, false); err != nil {
		return err
	}
	d, detail := driftModified, "the state of the files before the start is unknown"
	b, err := readBaseline(sl.activeDir())
	if err == nil {
		d, detail = b.compare(sl.files(*r).current())
	}
	if unpromoted := lc.opts.extras().Unpromoted; unpromoted != nil && unpromoted(sl.files(*r).current()) {
		d = driftNone
	}
	if d == driftModified && b.Position > 0 {
		position, err := lc.checkedPosition(sl, *r)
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
	cause = errtext.Only(sl.p.Topic, topic).ReplaceIDs(cause)
	stranding := &store.Stranding{
		Epoch: epoch, Cause: cluster.Excerpt(cause), Unchanged: d == driftNone, Complete: d <= driftExtended,
		Untruncated: d == driftModified,
	}
	if err := sl.update(func(r *record) { r.Frozen, r.Stranded = true, stranding }); err != nil {
		return err
	}
	sl.transition(onStranded, nil)
	lc.log.Error("service failed to start after a move and was stopped",
		zap.String("partition", r.Name), zap.String("cause", cause))
	return nil
}

// checkedPosition returns the position of a closed copy, or zero if the driver rejects it, and closes it again.
func (lc *lifecycle) checkedPosition(sl *slot, r record) (uint64, error) {
	if err := sl.files(r).unfence(); err != nil {
		return 0, err
	}
	ctx, cancel := lc.driverContext()
	defer cancel()
	position, err := lc.opts.Driver.Check(ctx, sl.partition(r))
	if err != nil {
		position = 0
	}
	return position, lc.closeLocked(sl)
}

func (c recovery) Resume() error {
	c.sl.structure.Lock()
	defer c.sl.structure.Unlock()
	return c.s.lifecycle.endStranding(c.sl)
}

// endStranding closes a stranded copy, so that the next Open tries to start its service again.
func (lc *lifecycle) endStranding(sl *slot) error {
	r, open := sl.active()
	switch {
	case r == nil || r.Stranded == nil:
		return nil
	case !open || sl.view.token != nil:
		return cluster.Errorf(cluster.ReasonBlocked, "%s is being moved to another node", r.Name)
	}
	sl.transition(onClosed, nil)
	sl.lifecycle.startError = nil
	err := sl.update(func(r *record) { r.Stranded, r.Frozen = nil, false })
	if err != nil {
		sl.transition(onStranded, nil)
	}
	return err
}

func (c recovery) Reinstate(id store.Identity) error {
	s, sl := c.s, c.sl
	sl.structure.Lock()
	defer sl.structure.Unlock()
	if r, _ := sl.active(); r != nil {
		if r.Identity == id {
			return nil
		}
		return occupied(sl.p, *r)
	}
	from := spot{store.Quarantined, id}
	original := sl.at(from)
	if original == nil {
		return cluster.NotFound("partition %s has no copy with identity %d", sl.p, id)
	}
	if err := s.retireStandby(sl); err != nil {
		return err
	}
	if err := rename(s.root.dir(sl.p, from), sl.activeDir()); err != nil {
		return err
	}
	sl.source.forgetListing()
	sl.relocate(from, activeSpot, original)
	return nil
}
