package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	"github.com/naradctl/naradctl-plane/transfer/handoff"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Source runs the source's side of every move away from this node. Create it with NewSource and stop it with Close. It
// is safe for concurrent use.
type Source struct {
	nodev1connect.UnimplementedTransferServiceHandler

	cfg    SourceConfig
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu struct {
		sync.Mutex
		parts map[cluster.PartitionID]*sourcePartition
		// marked holds the parts that have a marker, so that periodic checks need not visit the other parts. Writers
		// also hold the part's mu, which is acquired before this mutex.
		marked map[cluster.PartitionID]*sourcePartition
		closed bool
	}
}

// SourceConfig configures a Source. Node and Session are required.
type SourceConfig struct {
	Node
	// Session returns the node's incarnation and whether the control plane has registered it. Until it has, the node
	// refuses Begin and PrepareHandoff (I7).
	Session func() (incarnation cluster.Incarnation, registered bool)
	// OnRedirected, when set, is called after a partition was closed because it has moved away. It must
	// not block.
	OnRedirected func(p cluster.PartitionID)
	// OnEnded, when set, is called when a marker joins the list of Ended, needs another audit, or leaves the list
	// because its move was reverted. It must not block.
	OnEnded func(p cluster.PartitionID)
	// Authorize, when set, returns an error unless the caller of a request is the given node. It restricts offers and
	// replication to the destination of the move.
	Authorize func(ctx context.Context, node cluster.NodeID) error
	// Reach, when set, returns an error if a node accepts no new connections. It is called for a move's destination at
	// the start of each attempt, and must succeed before the freeze.
	Reach func(ctx context.Context, node cluster.NodeID) error
	// FreezeTimeout limits how long a freeze waits for the append in progress. The default is 10 s.
	FreezeTimeout time.Duration
	// Observe is a test hook. It is called before and after an effect with the name of the effect or, for work, of the
	// phase. An error stops the move's goroutine as a crash would.
	Observe func(p cluster.PartitionID, what string, after bool) error
}

// sourcePartition is the source's state for one partition.
type sourcePartition struct {
	id cluster.PartitionID
	// gate serializes marking, opening, closing, fencing and thawing. It is acquired before mu. Starting a service can
	// take minutes, and holding mu for that long would stall the node's watch and health report.
	gate sync.Mutex
	// listed mirrors mu.moves, oldest first, and observed mirrors whether mu.assignment is set. Heartbeats read both,
	// and must not wait for mu, which is held while a marker is written to a disk that may hang.
	listed   atomic.Pointer[[]*outbound]
	observed atomic.Bool

	mu struct {
		sync.Mutex
		moves map[cluster.MoveID]*outbound
		// assignment is the latest one observed. It is nil before the first, and after the partition was removed.
		// removals counts the calls of ObserveRemoved.
		assignment *cluster.Assignment
		removals   int
	}
}

// NewSource loads the outbound markers. Every marked copy starts out fenced (I7). Call Fence before the node serves
// anything, and Registered once its session is accepted.
func NewSource(cfg SourceConfig) (*Source, error) {
	if err := cfg.applyDefaults(); err != nil {
		return nil, err
	}
	cfg.FreezeTimeout = cmp.Or(cfg.FreezeTimeout, defaultFreezeTimeout)
	s := &Source{cfg: cfg}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.mu.parts = map[cluster.PartitionID]*sourcePartition{}
	s.mu.marked = map[cluster.PartitionID]*sourcePartition{}
	records, err := cfg.Journal.Load(outboundPrefix)
	if err != nil {
		s.cancel()
		return nil, fmt.Errorf("load outbound markers: %w", err)
	}
	markers := make([]Marker, 0, len(records))
	for key, b := range records {
		m, err := decodeMarker(b)
		if err != nil {
			s.cancel()
			return nil, fmt.Errorf("load %s: %w", key, err)
		}
		markers = append(markers, m)
	}
	slices.SortFunc(markers, func(a, b Marker) int {
		return cmp.Or(a.Partition.Compare(b.Partition), cmp.Compare(a.MoveID, b.MoveID))
	})
	for _, m := range markers {
		cfg.Store.SetOutbound(m.Partition, true)
		p := s.part(m.Partition)
		p.mu.Lock()
		s.run(p, m, handoff.Restored(), 0)
		p.mu.Unlock()
	}
	return s, nil
}

// Close stops all goroutines and waits for them. Frozen partitions stay frozen.
func (s *Source) Close() {
	s.mu.Lock()
	s.mu.closed = true
	s.mu.Unlock()
	s.cancel()
	s.wg.Wait()
}

// RegisterConnect registers the source's RPC services on server, which must convert errors with wire.Errors.
func (s *Source) RegisterConnect(server *connect.Server) {
	nodev1connect.RegisterTransferServiceHandler(server, s)
	nodev1connect.RegisterFileBatchServiceHandler(server, fileBatchService{s})
	nodev1connect.RegisterReplicationServiceHandler(server, s)
	nodev1connect.RegisterAuditServiceHandler(server, auditService{s})
}

func (s *Source) part(id cluster.PartitionID) *sourcePartition {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.mu.parts[id]
	if p == nil {
		p = &sourcePartition{id: id}
		p.mu.moves = map[cluster.MoveID]*outbound{}
		s.mu.parts[id] = p
	}
	return p
}

// known returns the state of a partition, or nil if there is none yet.
func (s *Source) known(id cluster.PartitionID) *sourcePartition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.parts[id]
}

// marked returns the state of a partition, or nil if the partition has no marker.
func (s *Source) marked(id cluster.PartitionID) *sourcePartition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.marked[id]
}

func (s *Source) allParts() []*sourcePartition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.mu.parts), func(a, b *sourcePartition) int { return a.id.Compare(b.id) })
}

// movingParts returns the partitions that have a marker. The result may be slightly stale.
func (s *Source) movingParts() []*sourcePartition {
	s.mu.Lock()
	out := slices.Collect(maps.Values(s.mu.marked))
	s.mu.Unlock()
	slices.SortFunc(out, func(a, b *sourcePartition) int { return a.id.Compare(b.id) })
	return out
}

// outbounds returns the moves of p, oldest first. p may be nil.
func (p *sourcePartition) outbounds() []*outbound {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.outboundsLocked()
}

// listedOutbounds is like outbounds, but does not wait for a marker that is being written.
func (p *sourcePartition) listedOutbounds() []*outbound {
	if p == nil || p.listed.Load() == nil {
		return nil
	}
	return *p.listed.Load()
}

func (p *sourcePartition) outboundsLocked() []*outbound {
	return slices.SortedFunc(maps.Values(p.mu.moves), func(a, b *outbound) int { return cmp.Compare(a.move, b.move) })
}

// outbound returns the outbound of a move, or nil if the move has no marker.
func (s *Source) outbound(p cluster.PartitionID, move cluster.MoveID) *outbound {
	pt := s.known(p)
	if pt == nil {
		return nil
	}
	pt.mu.Lock()
	defer pt.mu.Unlock()
	return pt.mu.moves[move]
}

// run starts the goroutine of a marker. p.mu must be held.
func (s *Source) run(p *sourcePartition, m Marker, st handoff.State, epoch cluster.Epoch) *outbound {
	o := newOutbound(s, p, m, st, epoch)
	p.mu.moves[m.MoveID] = o
	p.listed.Store(new(p.outboundsLocked()))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.marked[p.id] = p
	if s.mu.closed {
		o.stop = func() {}
		o.inbox.close()
		return o
	}
	s.wg.Add(1)
	o.stop = s.cfg.Runtime.Go(s.ctx, func(ctx context.Context) {
		defer s.wg.Done()
		o.loop(ctx)
	})
	return o
}

// markers returns the markers of parts, ordered by partition and move. If ended is set, it returns only those of moves
// that have flipped.
func markers(ended bool, parts ...*sourcePartition) []Marker {
	var out []Marker
	for _, p := range parts {
		for _, o := range p.listedOutbounds() {
			if !ended || o.phase() == handoff.Flipped {
				out = append(out, o.markerNow())
			}
		}
	}
	return out
}

// Marked returns all markers, ordered by partition and move.
func (s *Source) Marked() []Marker { return markers(false, s.movingParts()...) }

// MarkersOf returns the markers of one partition, the oldest move first.
func (s *Source) MarkersOf(id cluster.PartitionID) []Marker { return markers(false, s.marked(id)) }

// Began reports whether a move of p has a marker here.
func (s *Source) Began(p cluster.PartitionID, move cluster.MoveID) bool {
	return s.outbound(p, move) != nil
}

// HasMarker reports whether a partition has an outbound marker. If so, only the Source may open or close it.
func (s *Source) HasMarker(id cluster.PartitionID) bool {
	return s.marked(id) != nil
}

// Latest returns the current version of a marker, or m itself if the move is unknown.
func (s *Source) Latest(m Marker) Marker {
	if o := s.outbound(m.Partition, m.MoveID); o != nil {
		return o.markerNow()
	}
	return m
}

// Ended returns the markers of moves that have transferred ownership. They are the Reclaimer's input.
func (s *Source) Ended() []Marker { return markers(true, s.movingParts()...) }

// EndedOf is like Ended, for one partition.
func (s *Source) EndedOf(id cluster.PartitionID) []Marker { return markers(true, s.marked(id)) }

// Fence freezes every marked copy (I7). Call it at startup, and before taking a new incarnation after the node was
// declared dead. epoch returns the epoch at which a closed partition may be opened read-only, or false if it must stay
// closed. When Fence returns nil, no marked copy accepts appends.
func (s *Source) Fence(ctx context.Context, epoch func(cluster.PartitionID) (cluster.Epoch, bool)) error {
	var errs []error
	for _, p := range s.allParts() {
		p.gate.Lock()
		p.mu.Lock()
		err := s.fencePart(ctx, p, epoch)
		for _, o := range p.outboundsLocked() {
			o.fence()
		}
		p.mu.Unlock()
		p.gate.Unlock()
		if err != nil {
			errs = append(errs, fmt.Errorf("fence partition %s: %w", p.id, err))
		}
	}
	return errors.Join(errs...)
}

// fencePart freezes the active copy if a marker refers to it. p.gate and p.mu must be held.
func (s *Source) fencePart(
	ctx context.Context, p *sourcePartition, epoch func(cluster.PartitionID) (cluster.Epoch, bool),
) error {
	c, ok, err := s.cfg.activeCopy(p.id)
	if err != nil || !ok || c.Pending != nil {
		return err
	}
	var move cluster.MoveID
	movedAway := false
	for _, o := range p.mu.moves {
		if o.identity == c.Identity {
			move = max(move, o.move)
			movedAway = movedAway || o.phase() == handoff.Redirecting || o.phase() == handoff.Flipped
		}
	}
	if move == 0 {
		return nil
	}
	token := fenceToken(move)
	if c.Open {
		return s.cfg.Store.Freeze(ctx, p.id, token)
	}
	// Do not open a copy that has moved away, although the caller's view may not show the flip yet. Nothing would close
	// the copy again, and the audit needs the copy closed.
	if e, ok := epoch(p.id); ok && !movedAway {
		if err := s.cfg.Store.OpenFrozen(p.id, e, token); err != nil {
			// A closed copy is fenced too: Owned refuses to open it until the move is resolved.
			s.cfg.logOf(p.id, move).Warn("cannot open a partition with an outbound marker; it stays closed",
				zap.Error(err))
		}
	}
	return nil
}

func fenceToken(move cluster.MoveID) store.FreezeToken {
	return store.FreezeToken{MoveID: move, Handoff: handoff.FenceHandoff}
}

// Registered announces that the current incarnation's session was accepted. Each fenced move then reads its state from
// the controllers and resolves it.
func (s *Source) Registered() {
	for _, p := range s.allParts() {
		for _, o := range p.outbounds() {
			o.send(handoff.Registered{})
		}
	}
}

// Observe handles an assignment from the watch.
func (s *Source) Observe(a cluster.Assignment) {
	p := s.known(a.Partition)
	if p == nil {
		if a.Owner != s.cfg.ID || !a.Moving() {
			return
		}
		p = s.part(a.Partition)
	}
	p.mu.Lock()
	if have := p.mu.assignment; have != nil && have.Epoch > a.Epoch {
		p.mu.Unlock()
		return
	}
	p.mu.assignment = &a
	p.observed.Store(true)
	outbounds := p.outboundsLocked()
	p.mu.Unlock()
	for _, o := range outbounds {
		switch {
		case a.Owner != s.cfg.ID && o.seen() != 0 && a.Epoch > o.seen():
			o.send(handoff.MovedAway{})
		case a.Owner != s.cfg.ID || a.MoveID != o.move:
			if rec := s.cfg.stores().RecoveryOf(o.p); rec != nil && o.seen() != 0 && a.Epoch > o.seen() {
				rec.CancelFreeze(o.move)
			}
			o.send(handoff.Hinted{})
		case a.Granted:
			o.send(handoff.GrantSeen{})
		}
	}
}

// watchShowsOwned reports whether the latest observed assignment names this node as the owner.
func (s *Source) watchShowsOwned(id cluster.PartitionID) bool {
	p := s.known(id)
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.assignment != nil && p.mu.assignment.Owner == s.cfg.ID
}

// Observed returns the partitions whose assignment the Source remembers. Begin trusts that assignment, so the caller
// must call ObserveRemoved for each partition of a deleted topic, even for one without a marker.
func (s *Source) Observed() []cluster.PartitionID {
	var out []cluster.PartitionID
	for _, p := range s.allParts() {
		if p.observed.Load() {
			out = append(out, p.id)
		}
	}
	return out
}

// ObserveRemoved handles a partition whose topic was deleted. It is the only notification that the partition's moves
// have ended.
func (s *Source) ObserveRemoved(id cluster.PartitionID) {
	p := s.known(id)
	if p == nil {
		return
	}
	p.mu.Lock()
	p.mu.assignment = nil
	p.observed.Store(false)
	p.mu.removals++
	outbounds := p.outboundsLocked()
	p.mu.Unlock()
	for _, o := range outbounds {
		o.send(handoff.Hinted{})
	}
}

// Prune forgets the partitions of deleted topics that have no marker. The node must have no copy of those topics.
func (s *Source) Prune(deleted func(cluster.TopicID) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.mu.parts, func(id cluster.PartitionID, _ *sourcePartition) bool {
		return deleted(id.Topic) && s.mu.marked[id] == nil
	})
}

// Owned opens an owned partition, or updates the epoch of an open one. It returns FROZEN for a closed copy that a move
// has frozen or fenced, because only the handoff may reopen that.
func (s *Source) Owned(id cluster.PartitionID, epoch cluster.Epoch) error {
	p := s.part(id)
	p.gate.Lock()
	defer p.gate.Unlock()
	moves := p.outbounds()
	if len(moves) == 0 {
		return s.cfg.Store.Open(id, epoch)
	}
	c, ok, err := s.cfg.activeCopy(id)
	if err != nil {
		return err
	}
	if ok && c.Open {
		return s.cfg.Store.Open(id, epoch)
	}
	for _, o := range moves {
		if ok && o.identity == c.Identity && o.refusesAppends() {
			return cluster.Errorf(cluster.ReasonFrozen, "partition %s waits for the end of move %d", id, o.move)
		}
	}
	return s.cfg.Store.Open(id, epoch)
}

// Adopt creates a marker for a copy that was not the source of move, so that the copy is salvaged as if move had been
// force-promoted from it. The caller must have read that outcome: Adopt does not consult the controllers.
func (s *Source) Adopt(
	id cluster.PartitionID, move cluster.MoveID, identity store.Identity, dest cluster.NodeID,
) error {
	p := s.part(id)
	p.gate.Lock()
	defer p.gate.Unlock()
	p.mu.Lock()
	if p.mu.moves[move] != nil {
		p.mu.Unlock()
		return nil
	}
	m := Marker{Partition: id, MoveID: move, Destination: dest, Identity: identity}
	if err := s.saveMarker(m); err != nil {
		p.mu.Unlock()
		return err
	}
	o := s.run(p, m, handoff.Restored(), 0)
	p.mu.Unlock()
	o.send(handoff.Registered{})
	return nil
}

// Forget removes a marker whose copy is gone.
func (s *Source) Forget(m Marker) error {
	o := s.outbound(m.Partition, m.MoveID)
	if err := s.removeMarker(m); err != nil {
		return err
	}
	if o != nil {
		o.stop()
	}
	return nil
}

// removeMarker removes a marker. With the partition's last marker it also turns off the store's lease check. The
// journal entry is deleted first. If that deletion is lost in a crash, the marker is resolved again.
func (s *Source) removeMarker(m Marker) error {
	s.noteDeparted(m)
	if err := s.cfg.Journal.Delete(m.key()); err != nil {
		return fmt.Errorf("remove marker of move %d of partition %s: %w", m.MoveID, m.Partition, err)
	}
	p := s.known(m.Partition)
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.moves, m.MoveID)
	p.listed.Store(new(p.outboundsLocked()))
	if len(p.mu.moves) == 0 {
		s.mu.Lock()
		delete(s.mu.marked, p.id)
		s.mu.Unlock()
		s.cfg.Store.SetOutbound(m.Partition, false)
	}
	return nil
}

// saveMarker writes a marker durably to the journal.
func (s *Source) saveMarker(m Marker) error {
	b, err := m.encode()
	if err == nil {
		err = s.cfg.Journal.Save(m.key(), b)
	}
	if err != nil {
		return fmt.Errorf("save marker of move %d of partition %s: %w", m.MoveID, m.Partition, err)
	}
	return nil
}

// registered returns the current incarnation, or a retryable error if the node is not registered yet.
func (s *Source) registered() (cluster.Incarnation, error) {
	inc, ok := s.cfg.Session()
	if !ok {
		// Invariant I7: an unregistered node neither begins a move nor freezes.
		e := cluster.Unavailable(cluster.CauseStarting, "node %s is not registered yet", s.cfg.ID)
		e.RetryAfter = 100 * time.Millisecond
		return 0, e
	}
	return inc, nil
}
