package frames

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
)

// idleFor is how long a connection may have nothing to do, or half as long.
const idleFor = 4 * time.Minute

// Handler serves calls of one message each way.
type Handler struct {
	Calls *connect.Server
	Codec connect.Codec
	// MaxBytes bounds a message; TooLarge is what a larger one is answered.
	MaxBytes int
	TooLarge error
	// Admit judges a call as if it had come as an HTTP request, and returns its context.
	Admit func(*http.Request) (context.Context, error)

	mu      sync.Mutex
	servers map[*http.Server]bool // that say when they stop
	conns   map[net.Conn]bool     // true while a call is under way
	stopped bool
}

// ServeHTTP takes a connection over until the client leaves or the server stops.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != protocol {
		w.Header().Set("Upgrade", protocol)
		http.Error(w, "this address speaks "+protocol, http.StatusUpgradeRequired)
		return
	}
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, protocol+" needs HTTP/1.1", http.StatusHTTPVersionNotSupported)
		return
	}
	defer func() { _ = conn.Close() }() // nobody is left to tell
	defer h.leave(conn)
	if !h.enter(conn, r) {
		return
	}
	if _, err := conn.Write([]byte("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + protocol + "\r\n\r\n")); err != nil {
		return
	}
	// The reader of the HTTP server ends the request's context with the first read that fails. It is empty: a client waits for the answer.
	s := &served{Handler: h, conn: conn, in: bufio.NewReader(conn), base: r}
	for s.next() {
	}
}

func (h *Handler) enter(conn net.Conn, r *http.Request) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.conns == nil {
		h.conns, h.servers = map[net.Conn]bool{}, map[*http.Server]bool{}
	}
	// A server does not know the connections that were taken from it.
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

// stop ends the connections that have nothing to do, and the others after their call.
func (h *Handler) stop() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopped = true
	for conn, busy := range h.conns {
		if !busy {
			_ = conn.Close() // its client finds out
		}
	}
}

// busy notes whether a call is under way. It is false when the connection is to end.
func (h *Handler) busy(conn net.Conn, is bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.conns[conn] = is
	return !h.stopped
}

// served is a connection.
type served struct {
	*Handler
	conn net.Conn
	in   *bufio.Reader
	base *http.Request
	// idleEnd is when reading ends without a call.
	idleEnd time.Time
}

// next serves one call. It is false when there is none after it.
func (s *served) next() bool {
	// It is moved now and then, not for each call.
	if now := time.Now(); s.idleEnd.Sub(now) < idleFor/2 {
		s.idleEnd = now.Add(idleFor)
		if s.conn.SetReadDeadline(s.idleEnd) != nil {
			return false
		}
	}
	var res proto.Message
	refusal := s.TooLarge
	err := read(s.in, s.MaxBytes, func(name string, message []byte) error {
		if !s.busy(s.conn, true) {
			return http.ErrServerClosed
		}
		res, refusal = s.call(name, message)
		return nil
	})
	if err != nil && err != errTooLarge {
		return false
	}
	if refusal != nil {
		err = write(s.conn, refused, statusOf(refusal))
	} else {
		err = write(s.conn, answered, res)
	}
	return err == nil && s.busy(s.conn, false)
}

// call performs a call.
func (s *served) call(name string, message []byte) (proto.Message, error) {
	r := *s.base
	r.Method, r.URL = http.MethodPost, &url.URL{Path: name}
	ctx, err := s.Admit(&r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream := &serverStream{served: s, ctx: ctx, gone: cancel, message: message}
	defer stream.end()
	err = s.Calls.Call(ctx, name, &connect.CallInfo{PeerAddr: s.base.RemoteAddr, Protocol: protocol, Codec: s.Codec.Name()}, stream)
	if err == nil && stream.res == nil {
		err = connect.NewError(connect.CodeInternal, "there is no answer")
	}
	return stream.res, err
}

// serverStream is a call as its handler sees it.
type serverStream struct {
	*served
	ctx     context.Context
	gone    context.CancelFunc
	message []byte
	res     proto.Message
	// watched is closed when nobody looks any more whether the client is there; nil when nobody has.
	watched chan struct{}
}

// Receive implements connect.ServerStream. A call that asks to wait ends when its client leaves.
func (s *serverStream) Receive(msg any) error {
	if err := s.Codec.UnmarshalRead(s.ctx, bytes.NewBuffer(s.message), msg); err != nil {
		return err
	}
	if m, ok := msg.(interface{ GetWait() *durationpb.Duration }); ok && m.GetWait().AsDuration() > 0 {
		s.watched = make(chan struct{})
		go func() {
			defer close(s.watched)
			// A client sends nothing before it has its answer.
			if _, err := s.in.Peek(1); err != nil {
				s.gone()
			}
		}()
	}
	return nil
}

// end leaves the connection as it was.
func (s *serverStream) end() {
	if s.watched != nil {
		s.idleEnd = time.Unix(1, 0)
		_ = s.conn.SetReadDeadline(s.idleEnd) // where it fails, reading has ended
		<-s.watched
	}
}

// SendHeaders implements connect.ServerStream.
func (*serverStream) SendHeaders() error { return nil }

// Send implements connect.ServerStream.
func (s *serverStream) Send(msg any) error {
	var ok bool
	if s.res, ok = msg.(proto.Message); !ok {
		return errors.New("the answer is no message")
	}
	return nil
}
