package mtls

import (
	"bufio"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"time"
)

// While TLS is rolled out, a daemon accepts both TLS and plain HTTP on one port. A TLS connection starts with
// the handshake record type, which no HTTP request does.

const handshakeRecord = 0x16

// firstByteWithin bounds the wait for a connection's first byte.
const firstByteWithin = 10 * time.Second

// Split demultiplexes a listener into TLS and plain connections. Closing either closes both.
func Split(ln net.Listener) (secure, plain net.Listener) {
	s := &sorter{Listener: ln, ended: make(chan struct{})}
	a, b := &sorted{s, make(chan net.Conn)}, &sorted{s, make(chan net.Conn)}
	go s.sort(a.conns, b.conns)
	return a, b
}

type sorter struct {
	net.Listener
	ended chan struct{}
	err   error
	once  sync.Once
}

func (s *sorter) sort(secure, plain chan<- net.Conn) {
	for {
		conn, err := s.Listener.Accept()
		if err != nil {
			if ne := net.Error(nil); errors.As(err, &ne) && ne.Timeout() {
				continue
			}
			s.err = err
			close(s.ended)
			return
		}
		go func() {
			c := &peeked{conn, bufio.NewReader(conn)}
			// If this fails, the connection is closed and the read fails too.
			_ = conn.SetReadDeadline(time.Now().Add(firstByteWithin))
			first, err := c.r.Peek(1)
			_ = conn.SetReadDeadline(time.Time{})
			to := plain
			if err == nil && first[0] == handshakeRecord {
				to = secure
			}
			select {
			case to <- c:
			case <-s.ended:
				_ = conn.Close() // the listener is closed
			}
		}()
	}
}

type sorted struct {
	*sorter
	conns chan net.Conn
}

// Accept implements net.Listener.
func (s *sorted) Accept() (net.Conn, error) {
	select {
	case c := <-s.conns:
		return c, nil
	case <-s.ended:
		return nil, s.err
	}
}

// Close implements net.Listener.
func (s *sorted) Close() (err error) {
	s.once.Do(func() { err = s.Listener.Close() })
	return err
}

// Underlying returns an accepted connection without the layers of TLS and Split, for access to its socket options.
func Underlying(c net.Conn) net.Conn {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	if p, ok := c.(*peeked); ok {
		c = p.Conn
	}
	return c
}

// peeked is a connection with buffered input.
type peeked struct {
	net.Conn
	r *bufio.Reader
}

// CloseWrite half-closes the connection, so that a replication stream can end without losing its tail.
func (p *peeked) CloseWrite() error {
	if tcp, ok := p.Conn.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return p.Close()
}

// Read implements net.Conn.
func (p *peeked) Read(b []byte) (int, error) { return p.r.Read(b) }
