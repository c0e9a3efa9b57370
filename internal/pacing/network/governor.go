package network

import (
	"context"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/pacing"
)

// conn is a server's connection from another host.
type conn struct {
	socket socket
	peer   netip.Addr
	// governor is set once a Governor has seen an HTTP/1 request. The requests of an HTTP/2 connection share the
	// socket, so a limit would also delay those that are not copies.
	governor atomic.Pointer[Governor]
	// flow is nil unless the latest request is a paced copy.
	flow atomic.Pointer[flow]
}

type connKey struct{}

// WithConn makes a TCP connection's socket available for pacing. Call it from http.Server.ConnContext.
func WithConn(ctx context.Context, c net.Conn) context.Context {
	tcp, isTCP := c.(*net.TCPConn)
	peer, hasPeer := c.RemoteAddr().(*net.TCPAddr)
	if !isTCP || !hasPeer || peer.IP.IsLoopback() {
		return ctx
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return ctx
	}
	return context.WithValue(ctx, connKey{}, &conn{socket: tcpSocket{raw}, peer: peer.AddrPort().Addr()})
}

// Governor is the HTTP middleware that paces the copies from one node. It is safe for concurrent use.
type Governor struct {
	next  http.Handler
	pacer *pacing.Pacer

	// mu is taken before the mutex of a path.
	mu    sync.Mutex
	paths map[netip.Addr]*path
}

// NewGovernor returns a handler in which next may call Pace. No copy is paced while pacer is disabled.
func NewGovernor(pacer *pacing.Pacer, next http.Handler) *Governor {
	return &Governor{next: next, pacer: pacer, paths: map[netip.Addr]*path{}}
}

// ServeHTTP starts each request without a limit, because copies and freezes use the same connections.
func (g *Governor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if c, ok := r.Context().Value(connKey{}).(*conn); ok && r.ProtoMajor == 1 {
		c.governor.Store(g)
		if previous := c.flow.Swap(nil); previous != nil {
			previous.remove()
		}
		defer func() {
			if f := c.flow.Load(); f != nil {
				f.markWritten()
			}
		}()
	}
	g.next.ServeHTTP(w, r)
}

// Pace lets the response to the request of ctx yield to other traffic, until the pacing of job is lifted. Pace does
// nothing outside of a Governor, or if job is not paced.
func Pace(ctx context.Context, job *pacing.Job) {
	c, ok := ctx.Value(connKey{}).(*conn)
	if !ok || !job.Paced() {
		return
	}
	if g := c.governor.Load(); g != nil {
		g.add(c, job)
	}
}

func (g *Governor) add(c *conn, job *pacing.Job) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c.flow.Load() != nil {
		return
	}
	p := g.paths[c.peer]
	if p == nil {
		now := time.Now()
		maps.DeleteFunc(g.paths, func(_ netip.Addr, old *path) bool { return old.expired(now) })
		p = &path{pacer: g.pacer, flows: map[*flow]struct{}{}}
		g.paths[c.peer] = p
	}
	c.flow.Store(p.add(c.socket, job))
}
