// Package forward is a TCP proxy whose backends change. It copies bytes without interpreting them, so TLS passes
// through, and it makes new connections wait while there is no backend that accepts them.
//
// It does not find the backends, and never carries an established connection over to another one.
package forward

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/listen"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
)

const (
	// dialTimeout bounds one attempt to connect, and redialInterval is the pause after a failed one.
	dialTimeout    = 3 * time.Second
	redialInterval = 100 * time.Millisecond
	// lingerTime is how long connections to a replaced backend may still deliver its last responses. They are then
	// closed, because a backend whose host has died never closes them.
	lingerTime = 5 * time.Second
	// bufferBytes is the memory of each direction of a connection.
	bufferBytes = 16 << 10
	// warnInterval is the least time between two warnings of one kind.
	warnInterval = 10 * time.Second
)

// Limits bound and count a Proxy's connections.
type Limits struct {
	// Connections counts both forwarded and waiting connections. Further ones are reset.
	Connections int
	// Wait is how long a new connection waits for a backend before it is reset.
	Wait time.Duration
	// Clients, if set, counts the connections that are within the limit.
	Clients *Clients
	// Allow, unless it is empty, lists the networks that are admitted besides the proxy's own host. Other connections
	// are reset before they take a slot, and counted in Refused if that is set.
	Allow   listen.Networks
	Refused *Clients
}

// Proxy forwards the connections of its listeners, each to its own backend. It is safe for concurrent use.
type Proxy struct {
	limits    Limits
	logf      func(format string, args ...any)
	listeners []*net.TCPListener
	slots     chan struct{}
	linger    time.Duration
	life      context.Context
	end       context.CancelFunc
	running   sync.WaitGroup
	own       ownAddresses

	mu     sync.Mutex
	route  *route
	warned map[string]time.Time
	// connected holds the forwarded connections, by client.
	connected map[*net.TCPConn]*link
	// fullAt is when a connection was last reset at the limit.
	fullAt time.Time
	// failed holds the latest attempt to connect to each backend, if that has failed.
	failed map[string]failure
}

// route is an immutable set of backends, by listener. Its context ends when it is replaced.
type route struct {
	backends []string
	ctx      context.Context
	cancel   context.CancelFunc
}

// link is the backend's side of a forwarded connection.
type link struct {
	server   *net.TCPConn
	listener int
	backend  string
	retired  bool
	// suspect means that a peer seemed dead at the latest check.
	suspect atomic.Bool
	ending  ending
}

// Listen binds all addresses or none. Connections wait until Route is called. The caller must call Close.
func Listen(addresses []string, limits Limits, logf func(format string, args ...any)) (*Proxy, error) {
	p := &Proxy{
		limits: limits, logf: logf, slots: make(chan struct{}, limits.Connections), linger: lingerTime,
		warned: map[string]time.Time{}, connected: map[*net.TCPConn]*link{}, failed: map[string]failure{},
	}
	p.life, p.end = context.WithCancel(context.Background())
	p.route = p.newRoute(nil)
	for _, address := range addresses {
		ln, err := net.Listen(network(address), address)
		if err != nil {
			p.Close()
			return nil, err
		}
		p.listeners = append(p.listeners, ln.(*net.TCPListener))
	}
	for i := range p.listeners {
		p.running.Go(func() { p.accept(i) })
	}
	p.running.Go(p.watchPeers)
	return p, nil
}

// network restricts an IP address to its own family. Otherwise 0.0.0.0 would also take [::].
func network(address string) string {
	switch a, err := netip.ParseAddrPort(address); {
	case err != nil:
		return "tcp"
	case a.Addr().Unmap().Is4():
		return "tcp4"
	}
	return "tcp6"
}

// Addresses returns the bound addresses, in the order that Listen was given.
func (p *Proxy) Addresses() (addresses []netip.AddrPort) {
	for _, ln := range p.listeners {
		addresses = append(addresses, addrPort(ln.Addr()))
	}
	return addresses
}

func addrPort(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr) // a missing address yields the zero value
	ap := tcp.AddrPort()
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
}

// Close frees the addresses, ends all connections and waits for their goroutines.
func (p *Proxy) Close() {
	p.end()
	for _, ln := range p.listeners {
		_ = ln.Close()
	}
	p.running.Wait()
}

func (p *Proxy) newRoute(backends []string) *route {
	r := &route{backends: slices.Clone(backends)}
	r.ctx, r.cancel = context.WithCancel(p.life)
	return r
}

// Route sets the HOST:PORT of each listener's backend. Connections to a replaced backend end within lingerTime. Nil
// makes new connections wait, and leaves established ones alone. A listener whose backend is empty waits too.
func (p *Proxy) Route(backends []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.Equal(backends, p.route.backends) {
		return
	}
	replaced := p.route
	p.route = p.newRoute(backends)
	replaced.cancel()
	clear(p.failed)
	for client, l := range p.connected {
		p.retireLocked(client, l)
	}
}

// retireLocked sets a deadline on a connection if its backend has been replaced.
func (p *Proxy) retireLocked(client *net.TCPConn, l *link) {
	if now := p.route.backends; !l.retired && now != nil && now[l.listener] != l.backend {
		l.retired = true
		end := time.Now().Add(p.linger)
		_, _ = client.SetDeadline(end), l.server.SetDeadline(end) // these fail only on closed connections
	}
}

func (p *Proxy) current() *route {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.route
}

// warn logs a message, unless one with the same format was logged recently.
func (p *Proxy) warn(format string, args ...any) {
	p.mu.Lock()
	due := time.Since(p.warned[format]) >= warnInterval
	if due {
		p.warned[format] = time.Now()
	}
	p.mu.Unlock()
	if due {
		p.logf(format, args...)
	}
}

func (p *Proxy) accept(listener int) {
	for {
		client, err := p.listeners[listener].AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			p.warn("cannot accept connections: %v", err)
			pause(p.life)
			continue
		}
		if from := addrPort(client.RemoteAddr()).Addr(); !p.admits(from, addrPort(client.LocalAddr()).Addr()) {
			p.warn("refusing %s, which is outside the networks of --allow", from)
			p.limits.Refused.connected(from)()
			reset(client)
			continue
		}
		select {
		case p.slots <- struct{}{}:
			p.running.Go(func() {
				defer func() { <-p.slots }()
				p.serve(client, listener)
			})
		default:
			p.noteFull()
			p.warn("refusing connections at the limit of %d: raise --max-connections", p.limits.Connections)
			reset(client)
		}
	}
}

func pause(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(redialInterval):
	}
}

// reset closes a connection so that its peer sees an error instead of a regular end.
func reset(conn *net.TCPConn) {
	_ = conn.SetLinger(0)
	_ = conn.Close()
}

func (p *Proxy) serve(client *net.TCPConn, listener int) {
	if peer, ok := client.RemoteAddr().(*net.TCPAddr); ok {
		defer p.limits.Clients.connected(addrPort(peer).Addr())()
	}
	l, err := p.connect(listener)
	if err != nil {
		if p.life.Err() == nil {
			p.warn("a connection has waited for --hold-timeout (%s), and is closed: %v", p.limits.Wait, err)
		}
		reset(client)
		return
	}
	probePeer(client)
	probePeer(l.server)
	p.mu.Lock()
	p.connected[client] = l
	p.retireLocked(client, l)
	p.mu.Unlock()

	stop := context.AfterFunc(p.life, func() { reset(client); reset(l.server) })
	upstream := make(chan bool)
	go func() { upstream <- l.ending.note(relay(l.server, client)) }()
	if downstream := l.ending.note(relay(client, l.server)); <-upstream && downstream {
		p.awaitDelivery(client, l)
	}
	stop()
	_, _ = client.Close(), l.server.Close()

	p.mu.Lock()
	delete(p.connected, client)
	p.mu.Unlock()
}

var errUnavailable = errors.New("the service is not available")

// connect dials a listener's backend until that succeeds or the wait is over. A new route restarts it immediately.
func (p *Proxy) connect(listener int) (*link, error) {
	end, problem := time.Now().Add(p.limits.Wait), errUnavailable
	for p.life.Err() == nil && time.Now().Before(end) {
		r := p.current()
		ctx, cancel := context.WithDeadline(r.ctx, end)
		if r.backends == nil || r.backends[listener] == "" {
			<-ctx.Done()
			cancel()
			continue
		}
		server, err := p.dial(ctx, r.backends[listener])
		p.noteDial(r, r.backends[listener], err)
		if err == nil {
			cancel()
			return &link{server: server, listener: listener, backend: r.backends[listener]}, nil
		}
		if problem == errUnavailable || ctx.Err() == nil && time.Now().Before(end) {
			problem = err
		}
		pause(ctx)
		cancel()
	}
	return nil, problem
}

func (p *Proxy) dial(ctx context.Context, backend string) (*net.TCPConn, error) {
	conn, err := dial.With(ctx, net.Dialer{Timeout: dialTimeout, ControlContext: p.refuseLoop}, "tcp", backend)
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}

// refuseLoop refuses to dial one of the proxy's own listeners, where each connection would cause another.
func (p *Proxy) refuseLoop(_ context.Context, _, address string, _ syscall.RawConn) error {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	for _, own := range p.Addresses() {
		if own.Port() == to.Port() && (own.Addr() == to.Addr() || own.Addr().IsUnspecified() && isLocal(to.Addr())) {
			return fmt.Errorf("that is this proxy's own address %s: listen on another port", own)
		}
	}
	return nil
}

// isLocal reports whether ip belongs to this host. To reach its own address, the kernel picks that address as source.
func isLocal(ip netip.Addr) bool {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, 1))) // sends nothing
	if err != nil {
		return false
	}
	defer conn.Close()
	return ip.IsLoopback() || conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap() == ip
}

// relay copies one direction, and passes its end on as a half-close or as a reset. It does not use io.Copy, whose
// splice would hold two more descriptors for each direction. It returns nil if it has copied everything.
func relay(to, from *net.TCPConn) error {
	buf := make([]byte, bufferBytes)
	reader, writer := socketOf(from), socketOf(to)
	for {
		n, err := reader.Read(buf)
		if n > 0 {
			if _, err := writer.Write(buf[:n]); err != nil {
				return err // the opposite direction may still deliver what that peer has sent; see ending
			}
		}
		switch {
		case err == io.EOF:
			_ = to.CloseWrite()
			return nil
		case err != nil:
			reset(to)
			return err
		}
	}
}
