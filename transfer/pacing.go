package transfer

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/pacing/network"
	"github.com/naradctl/naradctl-plane/internal/rpc/relay"
)

// Each node paces a move by its own clients' latency, and the source also by the network's delay. The destination
// decides when pacing is lifted (move.State), and every request tells the source whether it may still delay.

// liftPacing lets the rest of the move run at full speed.
func (l *link) liftPacing() { l.pacing.Set(l.m.cfg.Pacer, false) }

// relieves reports whether a move frees space on a full disk. Such a move is not paced: clients may fill the disk
// faster than a paced move frees space, and the source would then refuse writes.
func (m *Mover) relieves(p cluster.PartitionID, id cluster.MoveID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.relieving[p] == id
}

// admitBytes waits until n bytes may be copied outside a freeze. n must not exceed bufferSize.
func (l *link) admitBytes(ctx context.Context, n int) error {
	if err := l.m.limiter.wait(ctx, n); err != nil {
		return err
	}
	return l.pacing.Wait(ctx, n)
}

// admitAll waits until n bytes may be copied. Unlike admitBytes, it accepts any n, and does not wait during a freeze.
func (r *round) admitAll(ctx context.Context, n int) error {
	for ; n > 0 && !r.frozen; n -= bufferSize {
		if err := r.link.admitBytes(ctx, min(n, bufferSize)); err != nil {
			return err
		}
	}
	return nil
}

// allowPacing marks a bulk request that the source may delay.
func (l *link) allowPacing(req *http.Request) {
	if l.pacing.Paced() {
		req.Header.Set(headerPaced, "1")
	}
}

// PacedMoves returns the moves to this node that it has recently slowed down.
func (m *Mover) PacedMoves() (moves []cluster.MoveID) {
	for _, r := range m.running() {
		if r.link.pacing.Slowed() {
			moves = append(moves, r.move)
		}
	}
	return moves
}

// PacedMoves returns the moves from this node that it has recently slowed down.
func (s *Source) PacedMoves() (moves []cluster.MoveID) {
	for _, p := range s.movingParts() {
		for _, o := range p.listedOutbounds() {
			if o.pacing.Slowed() {
				moves = append(moves, o.move)
			}
		}
	}
	return moves
}

// setPaced applies the destination's latest decision, also to the reads in progress. A request that was sent before
// the freeze may arrive during the freeze, and must not start the pacing again.
func (o *outbound) setPaced(paced bool) { o.pacing.Set(o.src.cfg.Pacer, paced && !o.refusesAppends()) }

// paceResponse is setPaced for a request whose response carries data, and may therefore yield to other traffic.
func (o *outbound) paceResponse(ctx context.Context, paced bool) {
	o.setPaced(paced)
	network.Pace(ctx, &o.pacing)
}

// pacedConn is the database's end of a replication stream.
type pacedConn struct {
	net.Conn
	o *outbound
}

func (c pacedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	_ = c.o.pacing.Wait(c.o.streams, n) // fails only when the stream is being closed
	return n, err
}

// CloseWrite half-closes the stream.
func (c pacedConn) CloseWrite() error { return relay.CloseWrite(c.Conn) }

// copyLimiter limits the node's copy rate. Unlike rate.Limiter, it applies a new limit to callers that are already
// waiting, because at a low limit a wait can last minutes.
type copyLimiter struct {
	limiter *rate.Limiter
	mu      sync.Mutex
	changed chan struct{} // closed by the next set
}

func newPace(l rate.Limit) *copyLimiter {
	return &copyLimiter{limiter: rate.NewLimiter(l, paceBurst), changed: make(chan struct{})}
}

func (p *copyLimiter) limit() rate.Limit { return p.limiter.Limit() }

// set replaces the limit.
func (p *copyLimiter) set(l rate.Limit) {
	old := p.limiter.Limit()
	if old == l {
		return
	}
	p.limiter.SetLimit(l)
	if old == rate.Inf {
		// Drain the tokens that accumulated while there was no limit. They may be worth many seconds at the new rate.
		p.limiter.AllowN(time.Now(), p.limiter.Burst())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.changed)
	p.changed = make(chan struct{})
}

// wait blocks until n bytes may be copied or ctx ends. n must not exceed bufferSize.
func (p *copyLimiter) wait(ctx context.Context, n int) error {
	for {
		p.mu.Lock()
		changed := p.changed
		p.mu.Unlock()
		turn := p.limiter.ReserveN(time.Now(), n)
		if turn.Delay() == 0 {
			return ctx.Err()
		}
		t := time.NewTimer(turn.Delay())
		select {
		case <-t.C:
			return nil
		case <-changed:
		case <-ctx.Done():
		}
		t.Stop()
		turn.Cancel()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}
