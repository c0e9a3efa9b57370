package daemon

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/budget"
	"github.com/naradctl/naradctl-plane/internal/rpc/frames"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// holder keeps a produce request to the topic "hold" in progress until release is closed.
type holder struct {
	nodev1connect.UnimplementedDataServiceHandler
	held, release chan struct{}
}

func (h holder) Produce(_ context.Context, req *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error) {
	if req.GetTopic() == "hold" {
		close(h.held)
		<-h.release
	}
	return &nodev1.ProduceResponse{}, nil
}

// While one request holds the budget, large ones are refused in every protocol. Small ones and daemons are served.
func TestRequestsShareOneBudget(t *testing.T) {
	const size = 700 << 10
	h, server := holder{held: make(chan struct{}), release: make(chan struct{})}, connect.NewServer(wire.Errors)
	nodev1connect.RegisterDataServiceHandler(server, h)
	nodev1connect.RegisterOwnerServiceHandler(server, nodev1connect.UnimplementedOwnerServiceHandler{})
	handler, err := rest.NewHandler(rest.Options{Server: server, MaxBytes: 1 << 20,
		Admit: func(r *http.Request) (context.Context, error) { return r.Context(), nil }})
	must.OK(t, err)
	s := httptest.NewServer(boundRequests(access.Routes(), 1<<20, handler))
	defer s.Close()
	produce := func(over connect.Transport, topic string, size int) error {
		_, err := nodev1connect.NewDataServiceClient(connect.NewClient(over)).Produce(t.Context(),
			&nodev1.ProduceRequest{Topic: topic, Records: []*nodev1.ProduceRecord{{Value: make([]byte, size)}}})
		return wire.ErrorFromConnect(err)
	}
	post := func(path string) int {
		var body bytes.Buffer
		z := gzip.NewWriter(&body)
		_, _ = io.WriteString(z, "{}"+strings.Repeat(" ", 400<<10))
		must.OK(t, z.Close())
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.URL+path, &body)
		must.OK(t, err)
		req.Header = http.Header{"Content-Type": {"application/json"}, "Content-Encoding": {"gzip"}}
		res, err := s.Client().Do(req)
		must.OK(t, err)
		must.OK(t, res.Body.Close())
		return res.StatusCode
	}
	plain, zip := connecthttp.NewTransport(s.Client(), s.URL), connecthttp.WithSendCompression("gzip")
	transports := map[string]connect.Transport{
		"Connect": plain, "Connect with gzip": connecthttp.NewTransport(s.Client(), s.URL, zip),
		"gRPC-Web with gzip": connecthttp.NewTransport(s.Client(), s.URL, zip, connecthttp.WithGRPCWeb()),
		"frames":             &frames.Transport{HTTP: s.Client(), URL: s.URL, Next: plain, MaxBytes: 1 << 20},
	}
	done := make(chan error)
	go func() { done <- produce(plain, "hold", size) }()
	<-h.held
	for name, over := range transports {
		if e := cluster.AsError(produce(over, "t", 400<<10)); e == nil || e.Field != "request_memory" {
			t.Errorf("%s: a large request got %v", name, e)
		}
		if err := produce(over, "t", 100); err != nil {
			t.Errorf("%s: a small request got %v", name, err)
		}
	}
	if got := post("/v1/topics/t/produce"); got != http.StatusTooManyRequests {
		t.Errorf("REST: a large request got %d", got)
	}
	if got := post(nodev1connect.OwnerServiceAppendProcedure); got != http.StatusNotImplemented {
		t.Errorf("a daemon's request got %d instead of its handler's answer", got)
	}
	close(h.release)
	must.OK(t, <-done)
	for name, over := range transports {
		if err := produce(over, "t", 100<<10); err != nil {
			t.Errorf("%s: after the release: %v", name, err)
		}
	}
}

func TestStalledBodyIsRefused(t *testing.T) {
	b, failed := &budget.Budget{Bytes: 1 << 20, Calls: 1, Timeout: 50 * time.Millisecond}, make(chan error, 1)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = b.Serve(w, r, true, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, err := io.ReadAll(r.Body)
			failed <- err
		}))
	}))
	defer s.Close()
	body, sender := io.Pipe()
	defer sender.Close()
	go func() {
		if res, err := s.Client().Post(s.URL, "application/json", body); err == nil {
			_ = res.Body.Close()
		}
	}()
	if err := <-failed; connect.CodeOf(err) != connect.CodeResourceExhausted {
		t.Errorf("a stalled body: %v", err)
	}
}

// lister returns a listing that is larger than the budget.
type lister struct {
	nodev1connect.UnimplementedGroupServiceHandler
}

func (lister) ListGroups(context.Context, *nodev1.ListGroupsRequest) (*nodev1.ListGroupsResponse, error) {
	return &nodev1.ListGroupsResponse{Unavailable: []string{strings.Repeat("x", 2<<20)}}, nil
}

// stalledWriter calls stall in place of each write, like a client that is slow to read.
type stalledWriter struct {
	http.ResponseWriter
	stall func()
}

func (w stalledWriter) Write(p []byte) (int, error) {
	w.stall()
	return len(p), nil
}

func TestResponseIsChargedUntilItIsWritten(t *testing.T) {
	server := connect.NewServer(budget.Interceptor, wire.Errors)
	nodev1connect.RegisterGroupServiceHandler(server, lister{})
	handler, err := rest.NewHandler(rest.Options{Server: server, MaxBytes: 1 << 20})
	must.OK(t, err)
	handler = boundRequests(access.Routes(), 1<<20, handler)
	for path, method := range map[string]string{
		"/v1/topics/t/groups": http.MethodGet, nodev1connect.GroupServiceListGroupsProcedure: http.MethodPost,
	} {
		list := func(w http.ResponseWriter) {
			r := httptest.NewRequest(method, path, nil)
			if method == http.MethodPost {
				r.Header.Set("Content-Type", "application/proto")
			}
			handler.ServeHTTP(w, r)
		}
		during, after := httptest.NewRecorder(), httptest.NewRecorder()
		list(stalledWriter{httptest.NewRecorder(), func() { list(during) }})
		list(after)
		if during.Code != http.StatusTooManyRequests || after.Code != http.StatusOK {
			t.Errorf("%s: got %d during the write and %d after it", path, during.Code, after.Code)
		}
	}
}

func TestDeclaredLengthIsChargedInAdvance(t *testing.T) {
	body := strings.NewReader(strings.Repeat("x", 2<<20))
	b := &budget.Budget{Bytes: 1 << 20, Calls: 1, Timeout: time.Minute}
	must.OK(t, b.Serve(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", body), true,
		http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if read, err := io.ReadAll(r.Body); connect.CodeOf(err) != connect.CodeResourceExhausted || len(read) > 0 {
				t.Errorf("read %d bytes: %v", len(read), err)
			}
		})))
	if body.Len() > 0 {
		t.Error("the refused body was not drained, so its sender may miss the refusal")
	}
}
