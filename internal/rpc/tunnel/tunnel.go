// Package tunnel carries TCP connections through the system's ssh, for a client that cannot reach the daemons.
//
// One ssh process runs Relay on a gateway, which is any host that reaches the daemons. All connections are HTTP/2
// streams on the process's standard input and output. The user therefore authenticates once, and sshd need not allow
// port forwarding or multiple sessions. The package does not handle TLS, which runs end to end, within the connections.
package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// retryAfter is how long dials fail without a new attempt, after no gateway has answered.
const retryAfter = 2 * time.Second

// Tunnel dials through an SSH gateway, and fails over to another gateway when the session is lost. A Tunnel is safe for
// concurrent use.
type Tunnel struct {
	life    context.Context
	end     context.CancelFunc
	workers sync.WaitGroup

	mu sync.Mutex
	// gateways are in the order in which to try them.
	gateways []string
	latest   *attempt
}

// attempt is one search for a gateway. Its other fields are set when done is closed.
type attempt struct {
	done    chan struct{}
	session *session
	err     error
	ended   time.Time
}

// New returns a tunnel through SSH destinations. It connects on first use. The caller closes it.
func New(gateways []string) *Tunnel {
	t := &Tunnel{gateways: slices.Clone(gateways)}
	t.life, t.end = context.WithCancel(context.Background())
	return t
}

// Open connects to a gateway, and returns its name. Because ssh may prompt, call it before starting a short timeout.
func (t *Tunnel) Open(ctx context.Context) (string, error) {
	s, err := t.session(ctx)
	if err != nil {
		return "", err
	}
	return s.gateway, nil
}

// DialContext connects from the gateway to a TCP address. Like net.Dialer, it fails with a *net.OpError.
func (t *Tunnel) DialContext(ctx context.Context, network, address string) (conn net.Conn, err error) {
	s, err := t.session(ctx)
	if err == nil {
		conn, err = s.dial(ctx, address)
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return conn, nil
}

// Close ends all connections, and waits for ssh to exit.
func (t *Tunnel) Close() {
	t.mu.Lock()
	t.end()
	t.mu.Unlock()
	t.workers.Wait()
}

// session returns a live session. A search outlasts the caller that started it, whose timeout may be too short for ssh.
func (t *Tunnel) session(ctx context.Context) (*session, error) {
	t.mu.Lock()
	if t.life.Err() != nil {
		t.mu.Unlock()
		return nil, net.ErrClosed
	}
	if t.latest == nil || t.latest.expired() {
		if t.latest != nil && t.latest.session != nil {
			lost := t.latest.session.gateway
			t.gateways = append(slices.DeleteFunc(t.gateways, func(g string) bool { return g == lost }), lost)
		}
		a, gateways := &attempt{done: make(chan struct{})}, slices.Clone(t.gateways)
		t.latest = a
		t.workers.Go(func() { t.search(a, gateways) })
	}
	a := t.latest
	t.mu.Unlock()
	select {
	case <-a.done:
		return a.session, a.err
	case <-ctx.Done():
		return nil, fmt.Errorf("ssh has not connected: %w", ctx.Err())
	}
}

func (a *attempt) expired() bool {
	select {
	case <-a.done:
	default:
		return false
	}
	if a.session == nil {
		return time.Since(a.ended) > retryAfter
	}
	return a.session.client.Err() != nil
}

// search connects to the first working gateway, publishes the result in a, and waits for the session to end. Gateways
// are tried sequentially, to keep the prompts of ssh apart.
func (t *Tunnel) search(a *attempt, gateways []string) {
	var causes []string
	for _, gateway := range gateways {
		s, err := connect(t.life, gateway)
		if err == nil {
			a.session = s
			close(a.done)
			s.wait(t.life)
			return
		}
		causes = append(causes, fmt.Sprintf("ssh %s: %v", gateway, err))
	}
	a.err, a.ended = errors.New(strings.Join(causes, "; ")), time.Now()
	close(a.done)
}
