package daemon

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// With a thousand calls pending on one connection, another is still served. A call beyond the limit gets an error.
func TestCallsOnOneConnection(t *testing.T) {
	const waiting = 1000
	release := make(chan struct{})
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/wait" {
			w.(http.Flusher).Flush()
			<-release
		}
	})
	for name, limit := range map[string]int64{"below the limit": maxCalls, "at the limit": waiting} {
		t.Run(name, func(t *testing.T) {
			release = make(chan struct{})
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			must.OK(t, err)
			s := newHTTPServer(boundCalls(handler, limit), nil, zap.NewNop())
			go func() { _ = s.Serve(ln) }()
			defer s.Close()
			var dials atomic.Int32
			p := new(http.Protocols)
			p.SetUnencryptedHTTP2(true)
			client := &http.Client{Transport: &http.Transport{Protocols: p,
				DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
					dials.Add(1)
					return (&net.Dialer{}).DialContext(ctx, network, address)
				}}}
			defer client.CloseIdleConnections()
			get := func(path string) *http.Response {
				resp, err := client.Get("http://" + ln.Addr().String() + path)
				if err != nil {
					t.Error(err)
					return &http.Response{Body: http.NoBody}
				}
				return resp
			}
			_ = get("/").Body.Close() // the one connection
			var answered, ended sync.WaitGroup
			for range waiting {
				answered.Add(1)
				ended.Go(func() {
					resp := get("/wait")
					answered.Done()
					_, _ = io.Copy(io.Discard, resp.Body)
					_ = resp.Body.Close()
				})
			}
			answered.Wait()
			resp := get("/")
			text, _ := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if full := limit == waiting; full != (resp.StatusCode == http.StatusTooManyRequests) ||
				full != strings.Contains(string(text), "open another one") {
				t.Errorf("one more call: %d %s", resp.StatusCode, text)
			}
			close(release)
			ended.Wait()
			if n := dials.Load(); n != 1 {
				t.Errorf("the calls had %d connections", n)
			}
		})
	}
}

// Profiles have their own listener, which stops with the daemon. If its address is in use, the error names it.
func TestProfilesAreServed(t *testing.T) {
	stop, err := serveDebug("", zap.NewNop())
	must.OK(t, err)
	stop()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	address := ln.Addr().String()
	if _, err := serveDebug(address, zap.NewNop()); err == nil || !strings.Contains(err.Error(), "debug.listen") {
		t.Errorf("an address in use: error %v", err)
	}
	must.OK(t, ln.Close())
	if stop, err = serveDebug(address, zap.NewNop()); err != nil {
		t.Fatal(err)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + address + "/debug/pprof/goroutine?debug=1")
	must.OK(t, err)
	text, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close()
	if err != nil || !strings.Contains(string(text), "goroutine profile") {
		t.Errorf("%s: %.80s, error %v", resp.Status, text, err)
	}
	stop()
	if _, err := client.Get("http://" + address + "/debug/pprof/"); err == nil {
		t.Error("profiles are served after the end")
	}
}
