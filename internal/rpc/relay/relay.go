// Package relay forwards byte streams between connections. It carries the replication streams of warm moves, and does
// not interpret them.
package relay

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

const (
	bufferSize = 256 << 10
	// linger limits how long one direction continues after the other has ended.
	linger = 10 * time.Minute
	// tokenTimeout limits how long a new connection may take to present its token.
	tokenTimeout = 10 * time.Second
	// acceptRetry is the delay after a failed Accept, such as when the process is out of descriptors.
	acceptRetry = 100 * time.Millisecond
)

// Join copies in both directions until both have ended or ctx is done, and closes the connections.
//
// All data sent before a close is delivered, even if the receiver is still writing. A database sends its last changes
// and exits while the standby's acknowledgements are in flight, and closing a socket with unread input would reset the
// connection and discard those changes.
func Join(ctx context.Context, a, b net.Conn) {
	closeBoth := func() {
		_ = a.Close() // the peers see the end of the stream either way
		_ = b.Close()
	}
	defer closeBoth()
	defer context.AfterFunc(ctx, closeBoth)()
	done := make(chan struct{}, 2)
	go forward(a, b, done)
	go forward(b, a, done)
	<-done
	defer time.AfterFunc(linger, closeBoth).Stop()
	<-done
}

// forward copies src to dst and then signals the end of the stream. After a write error it discards the rest.
func forward(dst, src net.Conn, done chan<- struct{}) {
	defer func() { done <- struct{}{} }()
	buf := make([]byte, bufferSize)
	var readErr, writeErr error
	for readErr == nil {
		var n int
		n, readErr = src.Read(buf)
		if n > 0 && writeErr == nil {
			_, writeErr = dst.Write(buf[:n])
		}
	}
	_ = CloseWrite(dst) // fails only if the peer is gone
}

// CloseWrite half-closes conn, or closes it if it does not support that.
func CloseWrite(conn net.Conn) error {
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return conn.Close()
}

// DialFunc opens the connection to which a Listener forwards.
type DialFunc = func(context.Context) (net.Conn, error)

// Listener makes a DialFunc available to another process on the same host. It listens on loopback, and forwards only
// connections that begin with its random token.
type Listener struct {
	Address string
	Token   string

	stop context.CancelFunc
	done sync.WaitGroup

	mu   sync.Mutex
	dial DialFunc
}

// Listen starts a Listener. The caller must close it.
func Listen(dial DialFunc) (*Listener, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	l := &Listener{Address: ln.Addr().String(), Token: rand.Text(), dial: dial}
	l.stop = func() {
		cancel()
		_ = ln.Close() // fails only when repeated
	}
	l.done.Go(func() {
		for {
			conn, err := ln.Accept()
			switch {
			case errors.Is(err, net.ErrClosed):
				return
			case err != nil:
				time.Sleep(acceptRetry)
			default:
				l.done.Go(func() { l.serve(ctx, conn) })
			}
		}
	})
	return l, nil
}

// SetDial changes where new connections are forwarded.
func (l *Listener) SetDial(dial DialFunc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dial = dial
}

// Close stops listening and ends all streams.
func (l *Listener) Close() {
	l.stop()
	l.done.Wait()
}

func (l *Listener) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	if !l.authenticate(ctx, conn) {
		return
	}
	l.mu.Lock()
	dial := l.dial
	l.mu.Unlock()
	if upstream, err := dial(ctx); err == nil {
		Join(ctx, conn, upstream)
	}
}

func (l *Listener) authenticate(ctx context.Context, conn net.Conn) bool {
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	token := make([]byte, len(l.Token))
	_, err := io.ReadFull(conn, token)
	return err == nil && subtle.ConstantTimeCompare(token, []byte(l.Token)) == 1
}
