package directory

import (
	"context"
	"strings"
	"sync"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/errtext"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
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

// recordBaseline saves the state of a copy's files before its first start, and passes each entry to see, if that is
// set. A failure is only logged: it just prevents an automatic return to the source after a failed start.
func (s *Store) recordBaseline(sl *slot, r record, see func(string, fstree.Info)) {
	ctx, cancel := s.driverContext()
	defer cancel()
	var b baseline
	patterns, err := s.opts.Driver.Files(ctx, sl.partition(r), 0)
	if err == nil {
		b, err = takeBaseline(sl.files(r).current(), patterns, see)
	}
	if err == nil {
		b.Position = r.Position
		err = b.write(sl.activeDir())
	}
	if err != nil {
		s.log.Warn("cannot record the state of an arriving copy", zap.String("partition", r.Name), zap.Error(err))
	}
}

// exposeIfServed removes the fence if a service started just before the copy was fenced. A driver stops only a service
// that runs on the unfenced path. proven is as for fenceAndVerify.
func (s *Store) exposeIfServed(at files, proven bool) error {
	if !s.opts.Starts {
		return nil
	}
	search := openfiles.Servers
	if proven {
		search = openfiles.QuickServers
	}
	if servers, err := search(at.away); err != nil || len(servers) == 0 {
		return nil
	}
	return at.unfence()
}

// Strand leaves the copy in the state of an incomplete freeze, so that a move can read it.
func (c recovery) Strand(epoch cluster.Epoch, cause string) error {
	s, sl := c.s, c.sl
	sl.structure.Lock()
	defer sl.structure.Unlock()
	r, open := sl.active()
	if err := checkServable(sl.p, r); err != nil || open {
		return err // already stranded, or the service did start
	}
	// A failed start has an unknown outcome: the service may be running and accepting writes.
	if err := s.closeLocked(sl); err != nil {
		return err
	}
	if err := s.beforeFirstStart(sl, *r, false); err != nil {
		return err
	}
	d, detail := driftModified, "the state of the files before the start is unknown"
	b, err := readBaseline(sl.activeDir())
	if err == nil {
		d, detail = b.compare(sl.files(*r).current())
	}
	if unpromoted := s.opts.extras().Unpromoted; unpromoted != nil && unpromoted(sl.files(*r).current()) {
		d = driftNone
	}
	if d == driftModified && b.Position > 0 {
		position, err := s.checkedPosition(sl, *r)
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
	s.log.Error("service failed to start after a move and was stopped",
		zap.String("partition", r.Name), zap.String("cause", cause))
	return nil
}

// checkedPosition returns the position of a closed copy, or zero if the driver rejects it, and closes it again.
func (s *Store) checkedPosition(sl *slot, r record) (uint64, error) {
	if err := sl.files(r).unfence(); err != nil {
		return 0, err
	}
	ctx, cancel := s.driverContext()
	defer cancel()
	position, err := s.opts.Driver.Check(ctx, sl.partition(r))
	if err != nil {
		position = 0
	}
	return position, s.closeLocked(sl)
}

func (c recovery) Resume() error {
	sl := c.sl
	sl.structure.Lock()
	defer sl.structure.Unlock()
	r, open := sl.active()
	switch {
	case r == nil || r.Stranded == nil:
		return nil
	case !open || sl.view.token != nil:
		return cluster.Errorf(cluster.ReasonBlocked, "%s is being moved to another node", r.Name)
	}
	sl.transition(onClosed, nil)
	sl.startError = nil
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
	sl.listing = listing{}
	sl.relocate(from, activeSpot, original)
	return nil
}
