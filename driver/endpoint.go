package driver

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/rpc/relay"
	storev1 "github.com/naradctl/naradctl-plane/proto/naradstore/v1"
)

// endpoints makes dial functions usable across the process boundary between an agent and a driver. Each partition gets
// a local listener, which forwards its connections to the partition's dial function.
type endpoints struct {
	mu        sync.Mutex
	listeners map[string]*relay.Listener
}

// expose returns the partition's endpoint, which forwards new connections to dial.
func (e *endpoints) expose(p Partition, dial relay.DialFunc) (*storev1.Endpoint, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.listeners[p.Name]
	if l == nil {
		var err error
		if l, err = relay.Listen(dial); err != nil {
			return nil, err
		}
		if e.listeners == nil {
			e.listeners = map[string]*relay.Listener{}
		}
		e.listeners[p.Name] = l
	}
	l.SetDial(dial)
	return &storev1.Endpoint{Address: l.Address, Token: l.Token}, nil
}

func (e *endpoints) close(p Partition) {
	e.mu.Lock()
	l := e.listeners[p.Name]
	delete(e.listeners, p.Name)
	e.mu.Unlock()
	if l != nil {
		l.Close()
	}
}

func (e *endpoints) closeAll() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range e.listeners {
		l.Close()
	}
	clear(e.listeners)
}

// dialAddress connects to an address that CheckAddress accepts.
func dialAddress(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout}
	path, ok := strings.CutPrefix(address, "unix:")
	if !ok {
		return dialer.DialContext(ctx, "tcp", address)
	}
	// Unlike TCP, a Unix socket fails at once while its backlog is full, and Python's default backlog is only 5.
	const retryInterval = 10 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	for {
		conn, err := dialer.DialContext(ctx, "unix", path)
		if !errors.Is(err, syscall.EAGAIN) {
			return conn, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(retryInterval):
		}
	}
}

func dialEndpoint(ctx context.Context, e *storev1.Endpoint) (net.Conn, error) {
	if err := CheckAddress(e.GetAddress()); err != nil {
		return nil, err
	}
	conn, err := dialAddress(ctx, e.GetAddress())
	if err != nil {
		return nil, err
	}
	if _, err := io.WriteString(conn, e.GetToken()); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}
