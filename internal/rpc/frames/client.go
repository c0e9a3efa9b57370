package frames

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"
)

const (
	// unusedFor is how long a connection stays open without a call. It is shorter than what servers allow.
	unusedFor = time.Minute
	// reapInterval is how long an idle connection may stay open after the server has closed it.
	reapInterval = 5 * time.Second
	// httpFor is how long an address that refused the upgrade is called over HTTP.
	httpFor = time.Minute
)

// Transport sends calls to one address.
type Transport struct {
	// HTTP performs the upgrade requests, and URL is the address with its scheme. MaxBytes bounds a response; zero
	// disables frames.
	HTTP     connecthttp.HTTPClient
	URL      string
	MaxBytes int
	// Next carries streams, calls with headers, and calls to a server without frames.
	Next connect.Transport

	mu struct {
		sync.Mutex
		idle   []*conn // most recently used last
		byHTTP time.Time
		// reaper runs closeUnused. It is set whenever idle is not empty.
		reaper *time.Timer
	}
}

// conn is an upgraded connection. It carries at most one call at a time.
type conn struct {
	io.ReadWriteCloser
	socket net.Conn
	in     *bufio.Reader
	used   time.Time
}

// NewClientStream implements connect.Transport.
func (t *Transport) NewClientStream(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
	if spec.StreamType != connect.StreamTypeUnary {
		return t.Next.NewClientStream(ctx, spec)
	}
	return Unary(func(req, res proto.Message) error { return t.Call(ctx, noTimeout, spec, req, res) }), nil
}

// noTimeout leaves the deadline to the context. An explicit timeout is cheaper than a context deadline, which allocates
// a timer for each call.
const noTimeout time.Duration = 0

// Call performs a call, for as long as timeout and the context allow.
func (t *Transport) Call(ctx context.Context, timeout time.Duration, spec connect.Spec, req, res proto.Message) error {
	if spoken, err := t.frame(ctx, timeout, spec, req, res); spoken {
		return err
	}
	if timeout != noTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	return connect.NewClient(t.Next).CallUnary(ctx, spec, req, res)
}

// frame performs a call over frames. If it returns false, the call had no effect and must be sent over HTTP.
func (t *Transport) frame(
	ctx context.Context, timeout time.Duration, spec connect.Spec, req, res proto.Message,
) (spoken bool, err error) {
	if info, ok := connect.CallInfoForClientContext(ctx); t.MaxBytes == 0 || ok && info.RequestHeader().Len() > 0 {
		return false, nil
	}
	var end time.Time
	if timeout != noTimeout {
		end = time.Now().Add(timeout)
	}
	c, err := t.take(ctx, end)
	if c == nil {
		return err != nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() }) // unblocks the read
	var answer error
	if err = write(c, spec.Procedure, req); err == nil {
		err = read(c.in, t.MaxBytes, func(head string, message []byte) error {
			if head == refused {
				answer = errorOf(message)
			} else if err := proto.Unmarshal(message, res); err != nil {
				answer = connect.NewError(connect.CodeInternal, "cannot decode the response").WithCause(err)
			}
			return nil
		})
	}
	if !stop() || err != nil {
		_ = c.Close() // its state is unknown
	} else {
		t.give(c)
	}
	if err != nil {
		return true, lost(ctx, err)
	}
	// A server that does not offer a call over frames has done nothing, and may offer it over HTTP.
	return answer == nil || connect.CodeOf(answer) != connect.CodeUnimplemented, answer
}

// lost returns the error for a call that got no response, and whose outcome is therefore unknown.
func lost(ctx context.Context, err error) error {
	if ce := (*connect.Error)(nil); errors.As(err, &ce) {
		return ce
	}
	code := connect.CodeUnavailable
	switch {
	case ctx.Err() == context.Canceled:
		code, err = connect.CodeCanceled, context.Canceled
	case ctx.Err() != nil || errors.Is(err, os.ErrDeadlineExceeded):
		code, err = connect.CodeDeadlineExceeded, context.DeadlineExceeded
	case errors.Is(err, errTooLarge):
		code = connect.CodeResourceExhausted
	}
	return connect.NewError(code, err.Error()).WithCause(err)
}

// take returns an idle or new connection whose deadline is end, or nil if the server does not support frames.
func (t *Transport) take(ctx context.Context, end time.Time) (*conn, error) {
	for {
		t.mu.Lock()
		if time.Now().Before(t.mu.byHTTP) {
			t.mu.Unlock()
			return nil, nil
		}
		n := len(t.mu.idle)
		if n == 0 {
			t.mu.Unlock()
			return t.dial(ctx, end)
		}
		c := t.mu.idle[n-1]
		t.mu.idle = t.mu.idle[:n-1]
		t.mu.Unlock()
		if c.socket.SetDeadline(end) == nil && silent(c.socket) {
			return c, nil
		}
		_ = c.Close() // the server has closed it
	}
}

// give returns a connection to the idle pool.
func (t *Transport) give(c *conn) {
	c.used = time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.idle = append(t.mu.idle, c)
	if t.mu.reaper == nil {
		t.mu.reaper = time.AfterFunc(reapInterval, t.closeUnused)
	}
}

// closeUnused closes the idle connections that are older than unusedFor or that the server has closed. It reschedules
// itself while any remain.
func (t *Transport) closeUnused() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.idle = slices.DeleteFunc(t.mu.idle, func(c *conn) bool {
		// The last call's deadline would fail the check.
		if time.Since(c.used) < unusedFor && c.socket.SetDeadline(time.Time{}) == nil && silent(c.socket) {
			return false
		}
		_ = c.Close() // no call is using it
		return true
	})
	if len(t.mu.idle) == 0 {
		t.mu.idle, t.mu.reaper = nil, nil
		return
	}
	t.mu.reaper.Reset(min(reapInterval, unusedFor-time.Since(t.mu.idle[0].used)))
}

// CloseIdle closes the connections that are not in use.
func (t *Transport) CloseIdle() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.mu.idle {
		_ = c.Close() // it is idle
	}
	t.mu.idle = nil
}

func (t *Transport) dial(ctx context.Context, end time.Time) (*conn, error) {
	if !end.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, end)
		defer cancel()
	}
	var socket net.Conn
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(i httptrace.GotConnInfo) { socket = i.Conn },
	})
	req, err := http.NewRequestWithContext(traced, http.MethodGet, t.URL+Path, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", protocol)
	res, err := t.HTTP.Do(req)
	if err != nil {
		return nil, lost(ctx, fmt.Errorf("connect: %w", err))
	}
	body, ok := res.Body.(io.ReadWriteCloser)
	if res.StatusCode == http.StatusSwitchingProtocols && ok && socket != nil {
		return &conn{ReadWriteCloser: body, socket: socket, in: bufio.NewReader(body)}, socket.SetDeadline(end)
	}
	t.mu.Lock()
	t.mu.byHTTP = time.Now().Add(httpFor)
	t.mu.Unlock()
	return nil, res.Body.Close()
}

// Unary adapts a unary call to connect.ClientStream.
func Unary(perform func(req, res proto.Message) error) connect.ClientStream {
	return &unary{perform: perform}
}

type unary struct {
	perform func(req, res proto.Message) error
	req     proto.Message
}

func (*unary) SendHeaders() error { return nil }
func (*unary) CloseSend() error   { return nil }
func (*unary) Close() error       { return nil }

func (u *unary) Send(msg any) error {
	m, ok := msg.(proto.Message)
	if !ok {
		return fmt.Errorf("%T is not a protobuf message", msg)
	}
	u.req = m
	return nil
}

// Receive performs the call.
func (u *unary) Receive(res any) error {
	m, ok := res.(proto.Message)
	if u.req == nil || !ok {
		return io.EOF
	}
	req := u.req
	u.req = nil
	return u.perform(req, m)
}
