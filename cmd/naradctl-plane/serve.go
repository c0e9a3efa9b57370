package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
)

const (
	// stopTimeout bounds a graceful stop. It is shorter than systemd's default, so that the process
	// ends by itself.
	stopTimeout = 20 * time.Second
	// drainTimeout bounds waiting for requests in progress; streams are cut after it.
	drainTimeout = 3 * time.Second
)

// listen binds a daemon's one listener. The error names the address and what to do.
func listen(key, address string) (net.Listener, error) {
	ln, err := net.Listen("tcp", address)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("%s: %s is in use: is another one running? choose another port with --listen", key, address)
	case err != nil:
		return nil, fmt.Errorf("%s: listen on %s: %w", key, address, err)
	}
	return ln, nil
}

// advertised is the address that others dial: what was configured, or what was bound when a free port was
// asked for.
func advertised(configured string, ln net.Listener) string {
	host, port, err := net.SplitHostPort(configured)
	if err != nil || port != "0" {
		return configured
	}
	_, port, err = net.SplitHostPort(ln.Addr().String())
	if err != nil {
		return configured
	}
	return net.JoinHostPort(host, port)
}

// newHTTPServer serves HTTP/1.1 and HTTP/2, over TLS when there are credentials. There is no WriteTimeout: it would cut watch
// streams; those set a deadline for each message.
func newHTTPServer(handler http.Handler, creds *credentials, log *zap.Logger) *http.Server {
	p := new(http.Protocols)
	p.SetHTTP1(true)
	p.SetHTTP2(creds != nil)
	p.SetUnencryptedHTTP2(creds == nil || creds.files.Optional)
	s := &http.Server{
		Handler:           jsonByDefault(handler),
		Protocols:         p,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		ConnContext:       countCalls,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       2 * time.Minute,
		ErrorLog:          zap.NewStdLog(log.Named("http")),
	}
	if creds != nil {
		s.TLSConfig = creds.server()
	}
	return s
}

// mountHealth adds /healthz and /readyz. node is the agent that answers; empty for a controller that waits. notReady says why a daemon is not ready.
func mountHealth(mux *http.ServeMux, node cluster.NodeID, notReady func() []string) {
	answer := func(w http.ResponseWriter, code int, status string, reasons []string) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(code)
		// The client has gone when this fails.
		_ = json.NewEncoder(w).Encode(health{Status: status, Reasons: append([]string{}, reasons...), Node: node})
	}
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, http.StatusOK, "ok", nil)
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if reasons := notReady(); len(reasons) > 0 {
			answer(w, http.StatusServiceUnavailable, "not ready", reasons)
			return
		}
		answer(w, http.StatusOK, "ready", nil)
	})
}

// mountCommon adds what each daemon serves besides its API and health.
func mountCommon(mux *http.ServeMux, metrics http.Handler) {
	if metrics != nil {
		mux.Handle("GET /metrics", metrics)
	}
	if faults.Enabled {
		mux.Handle("/debug/faults", faults.Handler())
	}
}

// httpService is a running server. stop ends it and waits.
type httpService struct {
	server *http.Server
	failed chan error // closed when Serve has ended; holds its error, if any
}

func serveHTTP(ln net.Listener, handler http.Handler, creds *credentials, log *zap.Logger) *httpService {
	s := &httpService{server: newHTTPServer(boundCalls(handler, maxCalls), creds, log), failed: make(chan error, 1)}
	go func() {
		defer close(s.failed)
		serve := s.server.Serve
		switch {
		case creds != nil && creds.files.Optional:
			secure, plain := split(ln)
			serve = func(net.Listener) error {
				go func() { _ = s.server.Serve(plain) }() // it ends with the other one, and for the same reason
				return s.server.ServeTLS(secure, "", "")
			}
		case creds != nil:
			serve = func(ln net.Listener) error { return s.server.ServeTLS(ln, "", "") }
		}
		if err := serve(ln); !errors.Is(err, http.ErrServerClosed) {
			s.failed <- fmt.Errorf("serve %s: %w", ln.Addr(), err)
		}
	}()
	return s
}

// stop lets requests in progress end for a while, cuts the rest, and waits for the server's goroutine.
func (s *httpService) stop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	if s.server.Shutdown(ctx) != nil {
		// Streams do not end by themselves; their clients go elsewhere.
		_ = s.server.Close()
	}
	for range s.failed {
	}
}

// notifier tells systemd how the daemon is. Without systemd it does nothing.
type notifier struct {
	log    *zap.Logger
	cancel context.CancelFunc
	done   chan struct{}
}

// notifyReady reports READY and begins to feed the watchdog, as long as alive says so.
func notifyReady(log *zap.Logger, status string, alive func() bool) *notifier {
	ctx, cancel := context.WithCancel(context.Background())
	n := &notifier{log: log, cancel: cancel, done: make(chan struct{})}
	n.send(daemon.SdNotifyReady + "\nSTATUS=" + status)
	interval, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		log.Warn("the watchdog's interval can't be read; systemd will restart this process", zap.Error(err))
	}
	go func() {
		defer close(n.done)
		if interval <= 0 {
			return
		}
		t := time.NewTicker(interval / 3)
		defer t.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-t.C:
				if alive() {
					n.send(daemon.SdNotifyWatchdog)
				}
			}
		}
	}()
	return n
}

// selfCheck asks the daemon's own listener, as a client would: a process that does not accept and answer is
// as good as dead, whatever its goroutines do.
//
// The name in the URL is the advertised one, which the certificate has; the connection goes to the listener.
func selfCheck(ln net.Listener, advertised string, creds *credentials) func() bool {
	transport := dial.HTTP1(creds.client(), 2*time.Second, 1)
	transport.DisableKeepAlives = true
	transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, network, ln.Addr().String())
	}
	client := &http.Client{Timeout: 2 * time.Second, Transport: transport}
	return func() bool {
		resp, err := client.Get(creds.scheme() + "://" + advertised + "/healthz")
		if err != nil {
			return false
		}
		// What counts is that there was an answer.
		_ = resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	}
}

func (n *notifier) send(state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		n.log.Warn("systemd was not notified", zap.Error(err))
	}
}

// stopping reports STOPPING and ends the watchdog's goroutine.
func (n *notifier) stopping() {
	n.send(daemon.SdNotifyStopping)
	n.end()
}

// end stops feeding the watchdog.
func (n *notifier) end() {
	n.cancel()
	<-n.done
}

// maxRequestBytes bounds a request to an agent. Produce and append are bounded to 4 MiB of records by their
// handlers, which answer with a reason; this leaves room for what is around them.
const maxRequestBytes = 8 << 20

// bodyMethods are those of requests that may have a body.
var bodyMethods = []string{http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete}

// jsonByDefault lets curl -d work: what a command line sends without naming a type is JSON. A browser
// names itself by one of two headers and gets no such help, since a foreign page may send forms, but not JSON.
func jsonByDefault(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := r.Header
		kind := h.Get("Content-Type")
		call := strings.HasPrefix(r.URL.Path, "/v1/") || strings.HasPrefix(r.URL.Path, "/narad")
		if call && slices.Contains(bodyMethods, r.Method) && h.Get("Origin") == "" && h.Get("Sec-Fetch-Site") == "" &&
			(kind == "" || kind == "application/x-www-form-urlencoded") {
			r = r.Clone(r.Context())
			r.Header.Set("Content-Type", "application/json")
		}
		next.ServeHTTP(w, r)
	})
}

// maxCalls bounds the calls in progress on one HTTP/2 connection, watches and waiting consumers included.
const maxCalls = 20_000

// maxStreams is what a connection is told that it may have. A client that has as many keeps further calls back, without an answer or
// an error, so it is more than maxCalls.
const maxStreams = 2 * maxCalls

type callsKey struct{}

// countCalls gives a connection its counter.
func countCalls(ctx context.Context, _ net.Conn) context.Context {
	return context.WithValue(ctx, callsKey{}, new(atomic.Int64))
}

// boundCalls refuses what is more than limit calls in progress on one connection.
func boundCalls(next http.Handler, limit int64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if calls, ok := r.Context().Value(callsKey{}).(*atomic.Int64); ok {
			defer calls.Add(-1)
			if calls.Add(1) > limit {
				rest.WriteError(w, r, cluster.Limit("calls", time.Second, "this connection has %d calls in progress, which is the limit: open another one", limit))
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// serveDebug serves profiles on a listener of their own, which validation keeps on loopback: they tell what a daemon
// does, and taking them costs.
func serveDebug(address string, log *zap.Logger) (stop func(), err error) {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return serveBeside("debug.listen", address, mux, log)
}

// serveMetrics serves /metrics for who has no credentials.
func serveMetrics(address string, metrics http.Handler, log *zap.Logger) (stop func(), err error) {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", metrics)
	return serveBeside("telemetry.metrics_listen", address, mux, log)
}

// serveBeside serves something on a listener of its own. stop ends it and waits. An empty address serves nothing.
func serveBeside(key, address string, handler http.Handler, log *zap.Logger) (stop func(), err error) {
	if address == "" {
		return func() {}, nil
	}
	ln, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("%s: listen on %s: %w", key, address, err)
	}
	s := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second, ErrorLog: zap.NewStdLog(log.Named("http"))}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = s.Serve(ln) // it ends with stop; nothing depends on it
	}()
	log.Info("served beside the API", zap.String("key", key), zap.Stringer("address", ln.Addr()))
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if s.Shutdown(ctx) != nil {
			_ = s.Close() // a profile that is being taken is cut off
		}
		<-done
	}, nil
}
