package compression

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"
)

// slowConn receives at a limited rate, and counts the bytes.
type slowConn struct {
	net.Conn
	limit *rate.Limiter
	bytes *atomic.Int64
}

func (c slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), c.limit.Burst())])
	c.bytes.Add(int64(n))
	_ = c.limit.WaitN(context.Background(), n) // n is within the burst
	return n, err
}

// get starts a server and sends it one request.
func get(t *testing.T, server http.Handler, client http.RoundTripper, header http.Header) *http.Response {
	t.Helper()
	s := httptest.NewServer(server)
	t.Cleanup(s.Close)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	if header != nil {
		req.Header = header
	}
	res, err := client.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = res.Body.Close() })
	return res
}

func expectBody(t *testing.T, body io.Reader, want []byte) {
	t.Helper()
	if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("received %d of %d bytes, or other bytes: %v", len(got), len(want), err)
	}
}

func TestOlderPeers(t *testing.T) {
	for _, data := range [][]byte{nil, records(100), records(1 << 20)} {
		older := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(len(data)))
			w.WriteHeader(http.StatusConflict)
			_, _ = w.Write(data)
		})
		for _, server := range []http.Handler{older, Handler(older)} {
			for _, client := range []http.RoundTripper{&http.Transport{}, Transport(&http.Transport{})} {
				res := get(t, server, client, nil)
				if res.StatusCode != http.StatusConflict {
					t.Errorf("status %d", res.StatusCode)
				}
				expectBody(t, res.Body, data)
			}
		}
	}
}

func TestIncompleteResponseIsAnError(t *testing.T) {
	for name, serve := range map[string]http.HandlerFunc{
		"aborted": func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write(records(1 << 20))
			panic(http.ErrAbortHandler)
		},
		"shorter than announced": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "1001")
			_, _ = w.Write(records(1000))
		},
	} {
		if _, err := io.ReadAll(get(t, Handler(serve), Transport(&http.Transport{}), nil).Body); err == nil {
			t.Errorf("%s: the body seems complete", name)
		}
	}
}

// A caller that knows the length closes the body without reading its end.
func TestConnectionsAreReused(t *testing.T) {
	data := records(300 << 10)
	s := httptest.NewServer(Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(len(data)))
		_, _ = w.Write(data)
	})))
	defer s.Close()
	client, connections := http.Client{Transport: Transport(s.Client().Transport)}, 0
	trace := &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) {
		if !c.Reused {
			connections++
		}
	}}
	for range 30 {
		req, err := http.NewRequestWithContext(httptrace.WithClientTrace(t.Context(), trace), "GET", s.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		res, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		expectBody(t, io.LimitReader(res.Body, int64(len(data))), data)
		_ = res.Body.Close()
	}
	if connections > 3 { // a report may occupy one
		t.Errorf("30 requests opened %d connections", connections)
	}
}

func TestFlushSendsAnIncompleteBlock(t *testing.T) {
	res := get(t, Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte("first"))
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})), &http.Transport{}, http.Header{headerName: {"receiver 1000000"}})
	expectBody(t, io.LimitReader(newReader(res.Body), 5), []byte("first"))
}

// One long response starts uncompressed, and is compressed once its receiver has reported the network's rate.
func TestReportsReachAResponseInProgress(t *testing.T) {
	start, rest := noise(512<<10), records(4<<20)
	send := func(w io.Writer, r *http.Request) {
		_, _ = w.Write(start)
		to := r.Context().Value(receiverKey{}).(*receiver)
		for tick := time.Tick(time.Millisecond); to.rate.Load() == 0 && r.Context().Err() == nil; {
			<-tick
		}
		_, _ = w.Write(rest)
	}
	for name, c := range map[string]struct {
		header http.Header
		serve  http.HandlerFunc
	}{
		"body": {nil, func(w http.ResponseWriter, r *http.Request) { send(w, r) }},
		"upgraded": {http.Header{"Connection": {"Upgrade"}, "Upgrade": {"test"}},
			func(w http.ResponseWriter, r *http.Request) {
				conn, _, err := http.NewResponseController(w).Hijack()
				if err != nil {
					panic(err)
				}
				defer conn.Close()
				fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: test\r\n")
				_ = w.Header().Write(conn)
				fmt.Fprint(conn, "\r\n")
				send(Upgraded(r, conn), r)
			}},
	} {
		t.Run(name, func(t *testing.T) {
			var onWire atomic.Int64
			dial := func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, address)
				return slowConn{conn, rate.NewLimiter(2e6, 8<<10), &onWire}, err
			}
			client := Transport(&http.Transport{DialContext: dial})
			expectBody(t, get(t, Handler(c.serve), client, c.header).Body, append(bytes.Clone(start), rest...))
			if limit := len(start) + len(rest)/2; onWire.Load() > int64(limit) {
				t.Errorf("%d bytes on the wire, want at most %d", onWire.Load(), limit)
			}
		})
	}
}
