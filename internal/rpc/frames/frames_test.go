package frames

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/types/known/durationpb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// log is a DataService that delegates to its functions.
type log struct {
	nodev1connect.DataServiceHandler
	produce func(context.Context, *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error)
	consume func(context.Context, *nodev1.ConsumeRequest) (*nodev1.ConsumeResponse, error)
}

func (l *log) Consume(ctx context.Context, r *nodev1.ConsumeRequest) (*nodev1.ConsumeResponse, error) {
	return l.consume(ctx, r)
}

func (l *log) Produce(ctx context.Context, r *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error) {
	return l.produce(ctx, r)
}

// site is a server and its client. It counts HTTP calls and upgrade requests.
type site struct {
	*httptest.Server
	*log
	handler       *Handler
	transport     *Transport
	data          nodev1connect.DataServiceClient
	byHTTP, begun atomic.Int64
}

const limit = 1 << 20

func newSite(
	t *testing.T, speaksFrames, tls bool,
	produce func(context.Context, *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error),
) *site {
	t.Helper()
	calls := connect.NewServer()
	l := &log{produce: produce}
	nodev1connect.RegisterDataServiceHandler(calls, l)
	s := &site{log: l, handler: &Handler{Calls: calls, Codec: connectproto.NewBinaryCodec(), MaxBytes: limit,
		TooLarge: connect.NewError(connect.CodeResourceExhausted, "too large"),
		Admit:    func(r *http.Request) (context.Context, error) { return r.Context(), nil }}}
	http1 := http.NewServeMux()
	connecthttp.Mount(http1, calls)
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path != Path:
			s.byHTTP.Add(1)
			http1.ServeHTTP(w, r)
		case speaksFrames:
			s.begun.Add(1)
			s.handler.ServeHTTP(w, r)
		default:
			s.begun.Add(1)
			http.NotFound(w, r)
		}
	}))
	if tls {
		s.StartTLS()
	} else {
		s.Start()
	}
	t.Cleanup(s.Close)
	s.transport = &Transport{
		HTTP: s.Client(), URL: s.URL, MaxBytes: limit, Next: connecthttp.NewTransport(s.Client(), s.URL),
	}
	t.Cleanup(s.transport.CloseIdle)
	s.data = nodev1connect.NewDataServiceClient(connect.NewClient(s.transport))
	return s
}

func request(value string) *nodev1.ProduceRequest {
	return &nodev1.ProduceRequest{Topic: "t", Records: []*nodev1.ProduceRecord{{Value: []byte(value)}}}
}

// count responds with the length of the first value.
func count(_ context.Context, r *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error) {
	return &nodev1.ProduceResponse{Accepted: uint32(len(r.GetRecords()[0].GetValue()))}, nil
}

func TestCalls(t *testing.T) {
	for _, tls := range []bool{false, true} {
		t.Run(fmt.Sprintf("tls=%t", tls), func(t *testing.T) {
			s := newSite(t, true, tls, count)
			for _, size := range []int{0, 1, 4096, 100_000, limit / 2} {
				res, err := s.data.Produce(t.Context(), request(strings.Repeat("x", size)))
				if err != nil || res.GetAccepted() != uint32(size) {
					t.Fatalf("%d bytes: answered %v, %v", size, res, err)
				}
			}
			if s.byHTTP.Load() != 0 || s.begun.Load() != 1 {
				t.Errorf("%d calls came by HTTP, %d connections were begun; want none, and one for all",
					s.byHTTP.Load(), s.begun.Load())
			}
		})
	}
}

func TestConcurrentCalls(t *testing.T) {
	s := newSite(t, true, false, count)
	var wg sync.WaitGroup
	for i := range 32 {
		wg.Go(func() {
			for n := range 50 {
				if res, err := s.data.Produce(t.Context(), request(strings.Repeat("x", i*50+n))); err != nil ||
					res.GetAccepted() != uint32(i*50+n) {
					t.Errorf("answered %v, %v; want %d", res, err, i*50+n)
				}
			}
		})
	}
	wg.Wait()
	if n := s.begun.Load(); n > 32 {
		t.Errorf("%d connections for 32 callers", n)
	}
}

// An error is the same by frames and by HTTP.
func TestErrors(t *testing.T) {
	detail, err := connectproto.NewErrorDetail(&planev1.ErrorDetail{
		Reason: planev1.ErrorReason_ERROR_REASON_LIMIT, Field: "x",
	})
	if err != nil {
		t.Fatal(err)
	}
	fails := func(context.Context, *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error) {
		return nil, connect.NewError(connect.CodeResourceExhausted, "no room").WithDetail(detail)
	}
	for _, frames := range []bool{true, false} {
		s := newSite(t, frames, false, fails)
		_, err := s.data.Produce(t.Context(), request("x"))
		var ce *connect.Error
		if !errors.As(err, &ce) || ce.Code() != connect.CodeResourceExhausted || ce.Message() != "no room" ||
			!ce.IsRemote() || len(ce.Details()) != 1 {
			t.Fatalf("frames %t: %#v", frames, err)
		}
		got, err := connectproto.UnmarshalErrorDetail(ce.Details()[0])
		if d, ok := got.(*planev1.ErrorDetail); err != nil || !ok || d.GetField() != "x" {
			t.Errorf("frames %t: detail %v, %v", frames, got, err)
		}
	}
}

func TestFallbackToHTTP(t *testing.T) {
	s := newSite(t, false, false, count)
	for range 3 {
		if res, err := s.data.Produce(t.Context(), request("four")); err != nil || res.GetAccepted() != 4 {
			t.Fatalf("answered %v, %v", res, err)
		}
	}
	if s.byHTTP.Load() != 3 || s.begun.Load() != 1 {
		t.Errorf("%d calls by HTTP after %d attempts; want 3 after one", s.byHTTP.Load(), s.begun.Load())
	}
}

func TestCallsWithHeadersGoByHTTP(t *testing.T) {
	s := newSite(t, true, false, count)
	ctx, info := connect.NewClientContext(t.Context())
	info.RequestHeader().Set("Traceparent", "x")
	if _, err := s.data.Produce(ctx, request("x")); err != nil || s.byHTTP.Load() != 1 {
		t.Errorf("%v, %d by HTTP", err, s.byHTTP.Load())
	}
}

// A disconnect cancels the handler, so that it can release the records that it reserved.
func TestGoneClientEndsItsCall(t *testing.T) {
	began, ended := make(chan struct{}), make(chan struct{})
	s := newSite(t, true, false, nil)
	s.consume = func(ctx context.Context, _ *nodev1.ConsumeRequest) (*nodev1.ConsumeResponse, error) {
		close(began)
		<-ctx.Done()
		close(ended)
		return nil, ctx.Err()
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-began; cancel() }()
	_, err := s.data.Consume(ctx, &nodev1.ConsumeRequest{Wait: durationpb.New(time.Minute)})
	if connect.CodeOf(err) != connect.CodeCanceled || !errors.Is(err, context.Canceled) {
		t.Errorf("the client got %v", err)
	}
	<-ended
}

// A connection remains usable after a call that started the disconnect watcher.
func TestWaitingCallKeepsItsConnection(t *testing.T) {
	s := newSite(t, true, false, count)
	s.consume = func(ctx context.Context, _ *nodev1.ConsumeRequest) (*nodev1.ConsumeResponse, error) {
		select {
		case <-time.After(time.Millisecond):
			return &nodev1.ConsumeResponse{}, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	for range 10 {
		if _, err := s.data.Consume(t.Context(),
			&nodev1.ConsumeRequest{Wait: durationpb.New(time.Minute)}); err != nil {
			t.Fatal(err)
		}
		if _, err := s.data.Produce(t.Context(), request("x")); err != nil {
			t.Fatal(err)
		}
	}
	if s.begun.Load() != 1 {
		t.Errorf("%d connections", s.begun.Load())
	}
}

func TestDeadline(t *testing.T) {
	s := newSite(t, true, false, func(ctx context.Context, _ *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := s.data.Produce(ctx, request("x")); connect.CodeOf(err) != connect.CodeDeadlineExceeded {
		t.Errorf("got %v", err)
	}
	spec := connect.Spec{Procedure: nodev1connect.DataServiceProduceProcedure}
	for _, timeout := range []time.Duration{time.Nanosecond, 10 * time.Millisecond} {
		err := s.transport.Call(t.Context(), timeout, spec, request("x"), &nodev1.ProduceResponse{})
		if connect.CodeOf(err) != connect.CodeDeadlineExceeded {
			t.Errorf("within %s: got %v", timeout, err)
		}
	}
}

// An idle connection that the server has closed is not reused.
func TestServerThatStopsIsNoticed(t *testing.T) {
	s := newSite(t, true, false, count)
	if _, err := s.data.Produce(t.Context(), request("x")); err != nil {
		t.Fatal(err)
	}
	idle := s.transport.mu.idle[0]
	if !silent(idle.socket) {
		t.Fatal("an open connection counts as left")
	}
	if err := s.Config.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	for tick := time.NewTicker(time.Millisecond); silent(idle.socket); {
		<-tick.C // wait for the close to arrive
	}
	_, err := s.data.Produce(t.Context(), request("x"))
	var op *net.OpError
	if !errors.As(err, &op) || op.Op != "dial" {
		t.Errorf("got %v; want that nobody listens", err)
	}
}

func TestTooLarge(t *testing.T) {
	s := newSite(t, true, false, count)
	if _, err := s.data.Produce(t.Context(), request(strings.Repeat("x", 2*limit))); connect.CodeOf(
		err) != connect.CodeResourceExhausted || !strings.Contains(err.Error(), "too large") {
		t.Errorf("got %v", err)
	}
	if _, err := s.data.Produce(t.Context(), request("x")); err != nil || s.begun.Load() != 1 {
		t.Errorf("after it: %v, %d connections", err, s.begun.Load())
	}
	s.transport.MaxBytes = -maxHead // smaller than any response
	if _, err := s.data.Produce(t.Context(), request("x")); connect.CodeOf(err) != connect.CodeResourceExhausted {
		t.Errorf("a large answer: %v", err)
	}
}

// Access is checked for every call, not only when the connection is opened.
func TestEachCallIsAdmitted(t *testing.T) {
	s := newSite(t, true, false, count)
	if _, err := s.data.Produce(t.Context(), request("x")); err != nil {
		t.Fatal(err)
	}
	s.handler.Admit = func(r *http.Request) (context.Context, error) {
		return nil, connect.NewError(connect.CodePermissionDenied, r.Method+" "+r.URL.Path)
	}
	if _, err := s.data.Produce(t.Context(), request("x")); connect.CodeOf(err) != connect.CodePermissionDenied ||
		!strings.Contains(err.Error(), "POST /naradnode.v1.DataService/Produce") {
		t.Errorf("got %v", err)
	}
}

func FuzzRead(f *testing.F) {
	var b bytes.Buffer
	if err := write(&b, "a", request("x")); err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Add([]byte{0, 0, 0, 0})
	f.Add([]byte{0, 0, 0, 1, 7})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, in []byte) {
		r := bufio.NewReader(bytes.NewReader(in))
		for {
			var head string
			var message []byte
			err := read(r, 1000, func(h string, m []byte) error {
				head, message = h, bytes.Clone(m)
				return nil
			})
			if errors.Is(err, errTooLarge) {
				continue
			}
			if err != nil {
				return
			}
			if len(message) > 1000+maxHead || len(head) > maxHead {
				t.Fatalf("a head of %d and a message of %d bytes", len(head), len(message))
			}
		}
	})
}
