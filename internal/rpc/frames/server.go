package frames

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/rpc/budget"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
)

const (
	// idleFor bounds the wait for a complete request, like the HTTP server's idle timeout. The deadline is only
	// extended after idleFor/2, so the effective timeout is between idleFor/2 and idleFor.
	idleFor = 4 * time.Minute
	// defaultWriteTimeout bounds writing one response.
	defaultWriteTimeout = 30 * time.Second
	// watchAfter is how long a call runs before the server starts to watch for the client's disconnect.
	watchAfter = 100 * time.Millisecond
)

// Handler serves unary calls.
type Handler struct {
	Calls *connect.Server
	Codec connect.Codec
	// MaxBytes bounds a request. TooLarge is the error returned for a larger one.
	MaxBytes int
	TooLarge error
	// Admit authorizes a call as if it were an HTTP request, and returns its context.
	Admit func(*http.Request) (context.Context, error)
	// WriteTimeout bounds writing one response. Zero means 30 seconds.
	WriteTimeout time.Duration

	mu      sync.Mutex
	streams map[string]bool       // streaming procedures; read-only after the first connection
	servers map[*http.Server]bool // those with a registered shutdown hook
	conns   map[net.Conn]bool     // true while a call is in flight
	stopped bool
}

// ServeHTTP takes a connection over until the client leaves or the server stops.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != protocol {
		w.Header().Set("Upgrade", protocol)
		http.Error(w, "this endpoint requires an upgrade to "+protocol, http.StatusUpgradeRequired)
		return
	}
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, protocol+" requires HTTP/1.1", http.StatusHTTPVersionNotSupported)
		return
	}
	defer func() { _ = conn.Close() }() // there is no one to report an error to
	defer h.leave(conn)
	if !h.enter(conn, r) || !h.limitWrite(conn) {
		return
	}
	if _, err := conn.Write([]byte("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + protocol +
		"\r\n\r\n")); err != nil {
		return
	}
	// Bypass the HTTP server's reader, which cancels the request's context on any failed read. It holds no data,
	// because the client waits for the upgrade response.
	s := &served{Handler: h, conn: conn, in: bufio.NewReader(conn), base: r}
	for s.next() {
	}
}

func (h *Handler) limitWrite(conn net.Conn) bool {
	return conn.SetWriteDeadline(time.Now().Add(cmp.Or(h.WriteTimeout, defaultWriteTimeout))) == nil
}

func (h *Handler) enter(conn net.Conn, r *http.Request) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.conns == nil {
		h.conns, h.servers = map[net.Conn]bool{}, map[*http.Server]bool{}
		h.streams = map[string]bool{}
		for spec := range h.Calls.Specs() {
			h.streams[spec.Procedure] = spec.StreamType != connect.StreamTypeUnary
		}
	}
	// Server.Shutdown does not close hijacked connections.
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && !h.servers[s] {
		h.servers[s] = true
		s.RegisterOnShutdown(h.stop)
	}
	h.conns[conn] = false
	return !h.stopped
}

func (h *Handler) leave(conn net.Conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.conns, conn)
}

// stop closes the idle connections. Busy ones close after their current call.
func (h *Handler) stop() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopped = true
	for conn, busy := range h.conns {
		if !busy {
			_ = conn.Close() // the client reconnects
		}
	}
}

// busy records whether conn has a call in flight. It returns false if the handler has stopped.
func (h *Handler) busy(conn net.Conn, is bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.conns[conn] = is
	return !h.stopped
}

// served is the server's state for one connection.
type served struct {
	*Handler
	conn net.Conn
	in   *bufio.Reader
	base *http.Request
	// idleEnd is the current read deadline.
	idleEnd time.Time
	// staleCertificate closes the connection after a refusal, so that the peer can present a renewed certificate.
	staleCertificate bool
}

// next serves one call. It returns false if the connection must be closed.
func (s *served) next() bool {
	// Extend the deadline only occasionally, to save the cost on most calls.
	if now := time.Now(); s.idleEnd.Sub(now) < idleFor/2 {
		s.idleEnd = now.Add(idleFor)
		if s.conn.SetReadDeadline(s.idleEnd) != nil {
			return false
		}
	}
	var res proto.Message
	refusal := s.TooLarge
	account := budget.Of(s.base.Context())
	defer account.Reset()
	charge := func(n int) error {
		// A request that holds a part of the budget must not stall for as long as an idle connection may.
		if end := time.Now().Add(budget.Timeout); n > budget.Free && end.Before(s.idleEnd) {
			s.idleEnd = end
			_ = s.conn.SetReadDeadline(end) // if this fails, so does the read
		}
		err := account.Charge(n)
		if err != nil {
			refusal = wire.ErrorToConnect(err)
		}
		return err
	}
	err := readCharged(s.in, s.MaxBytes, charge, func(name string, message []byte) error {
		if !s.busy(s.conn, true) {
			return http.ErrServerClosed
		}
		res, refusal = s.call(name, message)
		return nil
	})
	if err != nil && err != errTooLarge || !s.limitWrite(s.conn) {
		return false
	}
	if refusal != nil {
		err = write(s.conn, refused, statusOf(refusal))
	} else {
		err = write(s.conn, answered, res)
	}
	return err == nil && !s.staleCertificate && s.busy(s.conn, false)
}

// call authorizes and runs one request.
func (s *served) call(name string, message []byte) (proto.Message, error) {
	r := *s.base
	r.Method, r.URL = http.MethodPost, &url.URL{Path: name}
	ctx, err := s.Admit(&r)
	if err != nil {
		s.staleCertificate = r.TLS != nil && connect.CodeOf(err) == connect.CodePermissionDenied
		return nil, err
	}
	if s.streams[name] {
		return nil, connect.Errorf(connect.CodeUnimplemented, "%s is a streaming procedure: call it over HTTP", name)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream := &serverStream{served: s, ctx: ctx, gone: cancel, message: message}
	defer stream.end()
	err = s.Calls.Call(ctx, name, &connect.CallInfo{
		PeerAddr: s.base.RemoteAddr, Protocol: protocol, Codec: s.Codec.Name(),
	}, stream)
	if err == nil && stream.res == nil {
		err = connect.NewError(connect.CodeInternal, "the handler sent no response")
	}
	return stream.res, err
}

// serverStream is a call as its handler sees it.
type serverStream struct {
	*served
	ctx      context.Context
	gone     context.CancelFunc
	message  []byte
	res      proto.Message
	received bool
	// watcher starts watching for a disconnect; watching is done when that has ended.
	watcher  *time.Timer
	watching sync.WaitGroup
}

// Receive implements connect.ServerStream. It returns the request once, then io.EOF.
func (s *serverStream) Receive(msg any) error {
	if s.received {
		return io.EOF
	}
	s.received = true
	if err := s.Codec.UnmarshalRead(s.ctx, bytes.NewBuffer(s.message), msg); err != nil {
		return err
	}
	delay := watchAfter
	if m, ok := msg.(interface{ GetWait() *durationpb.Duration }); ok && m.GetWait().AsDuration() > 0 {
		delay = 0
	}
	s.watching.Add(1)
	s.watcher = time.AfterFunc(delay, s.watch)
	return nil
}

// watch cancels the call when the client disconnects. A client sends nothing before it has its response.
func (s *serverStream) watch() {
	defer s.watching.Done()
	if _, err := s.in.Peek(1); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		s.gone()
	}
}

// end stops the watcher, so that the next request can be read.
func (s *serverStream) end() {
	if s.watcher != nil && !s.watcher.Stop() {
		s.idleEnd = time.Unix(1, 0)
		_ = s.conn.SetReadDeadline(s.idleEnd) // if this fails, the read has failed too
		s.watching.Wait()
	}
}

// SendHeaders implements connect.ServerStream.
func (*serverStream) SendHeaders() error { return nil }

// Send implements connect.ServerStream.
func (s *serverStream) Send(msg any) error {
	var ok bool
	if s.res, ok = msg.(proto.Message); !ok {
		return errors.New("the response is not a protobuf message")
	}
	return nil
}
