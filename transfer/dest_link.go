package transfer

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/pacing"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// link is a move's connection to its source. Any goroutine may use it.
type link struct {
	*inbound
	address atomic.Pointer[string]
	// interrupted means that the source or the driver has been unreachable, or an agent has restarted, since the
	// standby last failed.
	interrupted atomic.Bool
	// pacing slows the copy down to protect this node's clients, until liftPacing.
	pacing pacing.Job
}

func (l *link) sourceAddress() (string, error) {
	if a := l.address.Load(); a != nil && *a != "" {
		return *a, nil
	}
	return "", fmt.Errorf("the address of source %s is not known yet", l.sourceID)
}

// connect returns an RPC client of the move's source.
func (l *link) connect(address string) *connect.Client {
	if l.m.cfg.LogTransport != nil && l.movesLog() {
		return connect.NewClient(l.m.cfg.LogTransport(address))
	}
	return l.m.cfg.connect(address)
}

// askSource makes one RPC to the move's source.
func askSource[Q, A any](
	ctx context.Context, l *link, timeout time.Duration, call func(peer, context.Context, *Q) (*A, error), req *Q,
) (*A, error) {
	address, err := l.sourceAddress()
	if err != nil {
		return nil, err
	}
	answer, err := ask(ctx, &l.m.cfg.Node, l.connect(address), timeout, call, req)
	if err != nil {
		l.interrupted.Store(true)
	}
	return answer, err
}

// prepareSource has the source do work that shortens the freeze.
func (l *link) prepareSource(ctx context.Context) error {
	address, err := l.sourceAddress()
	if err != nil {
		return err
	}
	ctx, cancel := l.m.cfg.Runtime.Timeout(ctx, prepareCutoverTimeout)
	defer cancel()
	source := nodev1connect.NewReplicationServiceClient(l.m.cfg.connect(address))
	if _, err := source.PrepareCutover(ctx, &nodev1.PrepareCutoverRequest{Move: moveRef(l.p, l.move)}); err != nil {
		return fmt.Errorf("prepare the cutover on %s: %w", l.sourceID, wire.ErrorFromConnect(err))
	}
	return nil
}

// A new connection costs up to three round trips, which must not fall into a freeze. A move therefore opens the
// freeze's connections in advance, and leaves them idle in the HTTP client's pools.

// reopenAfter is how long connections count as open. The pools keep an idle one for a minute.
const reopenAfter = 20 * time.Second

// pool names a number of connections to a source, or is zero for the connection to the controllers.
type pool struct {
	address string
	size    int
}

// openPools remembers what all of a node's moves have opened, so that a drain does not repeat it for each partition.
type openPools struct {
	mu        sync.Mutex
	openedAt  map[pool]time.Duration
	roundTrip map[string]time.Duration
}

// due reports whether the caller should open a pool's connections now.
func (o *openPools) due(p pool, now time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if at, ok := o.openedAt[p]; ok && now-at < reopenAfter {
		return false
	}
	if o.openedAt == nil {
		o.openedAt, o.roundTrip = map[pool]time.Duration{}, map[string]time.Duration{}
	}
	o.openedAt[p] = now
	return true
}

// opened records the result of opening a pool's connections.
func (o *openPools) opened(p pool, roundTrip time.Duration, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err != nil {
		delete(o.openedAt, p)
	} else {
		o.roundTrip[p.address] = roundTrip
	}
}

// taken records that a connection to a source has been permanently removed from the pools.
func (o *openPools) taken(address string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.openedAt, func(p pool, _ time.Duration) bool { return p.address == address })
}

// forget drops the records of a source that has left the cluster.
func (o *openPools) forget(address string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.openedAt, func(p pool, _ time.Duration) bool { return p.address == address })
	delete(o.roundTrip, address)
}

// roundTrip returns the round-trip time to the source, or zero if it is unknown.
func (l *link) roundTrip() time.Duration {
	address, _ := l.sourceAddress()
	o := &l.m.pools
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.roundTrip[address]
}

// timeResponse returns the context for a call to the source, and a function that tells how long ago the source began to
// send its response. If the transport does not report the first byte, the function's first call stands in for it.
func (l *link) timeResponse(ctx context.Context) (_ context.Context, age func() time.Duration) {
	clock := l.m.cfg.Runtime
	var arrived atomic.Int64
	mark := func() { arrived.CompareAndSwap(0, int64(clock.Now())) }
	if l.m.cfg.LogTransport == nil || !l.movesLog() { // with frames, the first byte would be that of the upgrade
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotFirstResponseByte: mark})
	}
	return ctx, func() time.Duration {
		mark()
		return clock.Now() - time.Duration(arrived.Load()) + l.roundTrip()/2
	}
}

// openMeanwhile opens the freeze's connections in the background, for an attempt that has no copier yet. The caller
// must call wait.
func (l *link) openMeanwhile(ctx context.Context) (wait func(cancel bool)) {
	st := l.abilities().OldCopies // the attempt reports an error
	tree := l.movesService() && (st == nil || !st.MovesWarm())
	return meanwhile(ctx, l.m.cfg.Runtime, func(ctx context.Context) { l.openFor(ctx, tree) })
}

func (l *link) openFor(ctx context.Context, tree bool) {
	clock, o := l.m.cfg.Runtime, &l.m.pools
	address, err := l.sourceAddress()
	p := pool{address, min(2, l.m.cfg.Streams)} // the tail and KeepFrozen
	if tree {
		p.size += l.m.requests() - 1 + min(1, l.m.cfg.Streams-1) // page streams and a batch
	}
	if err == nil && o.due(p, clock.Now()) {
		roundTrip, err := l.m.open(ctx, p)
		o.opened(p, roundTrip, err)
	}
	if o.due(pool{}, clock.Now()) {
		// The read shares its connection with the flip. A failure is not repeated before it is due again, because
		// passes must not wait for the controllers.
		_, _ = l.m.cfg.readMove(ctx, l.p, l.move)
		o.opened(pool{}, 0, ctx.Err())
	}
}

// open opens the connections of a pool, and returns the round-trip time.
func (m *Mover) open(ctx context.Context, p pool) (time.Duration, error) {
	ctx, cancel := m.cfg.call(ctx)
	defer cancel()
	err := m.ping(ctx, p)
	// Take the faster of two pings, because a busy host delays some responses.
	fastest := never
	for i := 0; i < 2 && err == nil; i++ {
		began := m.cfg.Runtime.Now()
		err = m.ping(ctx, pool{p.address, 1})
		fastest = min(fastest, m.cfg.Runtime.Now()-began)
	}
	return fastest, err
}

// ping makes one request on each connection of a pool. Any response will do.
func (m *Mover) ping(ctx context.Context, p pool) error {
	responses := make([]*http.Response, p.size)
	slots := make([]int, p.size)
	for i := range slots {
		slots[i] = i
	}
	// An unread response occupies its connection, which forces each other request onto another connection.
	err := inParallel(ctx, p.size, slots, func(_ context.Context, i int) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.cfg.BaseURL(p.address)+"/healthz", nil)
		if err == nil {
			responses[i], err = m.cfg.HTTP.Do(req)
		}
		return err
	})
	for _, res := range responses {
		if res != nil {
			_, _ = io.Copy(io.Discard, io.LimitReader(res.Body, 64<<10)) // a failure only loses the connection
			_ = res.Body.Close()
		}
	}
	return err
}
