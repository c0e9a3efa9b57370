package dbhost

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/internal/rpc/checksum"
)

// relayBuffer is the size of the reads from the source.
const relayBuffer = 256 << 10

// Relay gives a standby a local address for its source, and forwards each connection through the agents' tunnel.
type Relay struct {
	listener net.Listener
	cancel   context.CancelFunc
	streams  sync.WaitGroup
	open     atomic.Int32 // connections that reach the source

	mu   sync.Mutex
	dial func(context.Context) (net.Conn, error)
	err  error
	// observe may be nil. See Observe.
	observe func() io.Writer
}

// NewRelay serves a listener until Close. If admit is not nil, it selects the connections to forward.
func NewRelay(listener net.Listener, dial func(context.Context) (net.Conn, error), admit func(net.Conn) bool) *Relay {
	ctx, cancel := context.WithCancel(context.Background())
	r := &Relay{listener: listener, cancel: cancel, dial: dial}
	r.streams.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				r.report(err)
				return
			}
			if admit != nil && !admit(conn) {
				_ = conn.Close()
				continue
			}
			r.streams.Go(func() { r.forward(ctx, conn) })
		}
	})
	return r
}

// Update sets the dial function for new connections. It returns and clears the error of the latest dial.
func (r *Relay) Update(dial func(context.Context) (net.Conn, error)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.err
	r.dial, r.err = dial, nil
	return err
}

// Observe has each new connection copy the source's bytes to a writer from observe, before the standby receives them.
// A nil function ends that for later connections.
func (r *Relay) Observe(observe func() io.Writer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.observe = observe
}

// observedConn copies what is written to a standby's connection.
type observedConn struct {
	net.Conn
	observer io.Writer
}

func (c observedConn) Write(p []byte) (int, error) {
	_, _ = c.observer.Write(p) // an observer must not break the stream
	return c.Conn.Write(p)
}

func (c observedConn) CloseWrite() error {
	return c.Conn.(interface{ CloseWrite() error }).CloseWrite()
}

// Connected reports whether the standby has a connection to its source.
func (r *Relay) Connected() bool { return r.open.Load() > 0 }

func (r *Relay) report(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

func (r *Relay) forward(ctx context.Context, standby net.Conn) {
	defer standby.Close()
	r.mu.Lock()
	dial, observe := r.dial, r.observe
	r.mu.Unlock()
	source, err := dial(ctx)
	r.report(err)
	if err != nil {
		return
	}
	r.open.Add(1)
	defer r.open.Add(-1)
	defer context.AfterFunc(ctx, func() {
		_ = standby.Close()
		_ = source.Close()
	})()
	local := standby
	if observe != nil {
		local = observedConn{standby, observe()}
	}
	r.join(checksum.Extend(local, source))
}

// join copies in both directions until the standby has closed its connection.
func (r *Relay) join(standby, source net.Conn) {
	r.streams.Go(func() {
		_, _ = io.CopyBuffer(standby, source, make([]byte, relayBuffer))
		// A half close lets the standby read the last bytes of a source that has stopped.
		_ = standby.(interface{ CloseWrite() error }).CloseWrite()
	})
	// Acknowledgements that the source no longer accepts must not end the other direction.
	_, _ = io.Copy(source, standby)
	_, _ = io.Copy(io.Discard, standby)
	_ = source.Close()
}

// Close ends all connections. It does nothing on a nil Relay.
func (r *Relay) Close() {
	if r == nil {
		return
	}
	r.cancel()
	_ = r.listener.Close()
	r.streams.Wait()
}
