package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/internal/pacing/network"
	"github.com/naradctl/naradctl-plane/internal/rpc/budget"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
)

const (
	// stopTimeout bounds a graceful shutdown. It is shorter than systemd's default, which ends in SIGKILL.
	stopTimeout = 20 * time.Second
	// drainTimeout bounds waiting for requests in progress; streams are cut after it.
	drainTimeout = 3 * time.Second
)

// listen binds a daemon's listener. Its error names the address and a remedy.
func listen(key, address string) (net.Listener, error) {
	ln, err := net.Listen("tcp", address)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("%s: %s is in use: is another daemon running? choose another port with --listen",
			key, address)
	case err != nil:
		return nil, fmt.Errorf("%s: listen on %s: %w", key, address, err)
	}
	return ln, nil
}

// advertised returns the address that peers dial: the configured one, with port 0 replaced by the bound port.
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

// newHTTPServer serves HTTP/1.1 and HTTP/2, over TLS when there are credentials. There is no WriteTimeout: it would cut
// watch streams; those set a deadline for each message.
func newHTTPServer(handler http.Handler, creds *mtls.Credentials, log *zap.Logger) *http.Server {
	p := new(http.Protocols)
	p.SetHTTP1(true)
	p.SetHTTP2(creds != nil)
	p.SetUnencryptedHTTP2(creds == nil || creds.Files().Optional)
	// An HTTP/2 stream's write deadline works by sending a reset, which is impossible once the client has stopped
	// reading its socket. WriteByteTimeout closes such a connection, and so releases the blocked handlers.
	h2 := &http.HTTP2Config{MaxConcurrentStreams: maxStreams, WriteByteTimeout: budget.Timeout}
	s := &http.Server{
		Handler:           withPadding(withIssuer(creds, jsonByDefault(rest.NormalizePaths(handler)))),
		Protocols:         p,
		HTTP2:             h2,
		ConnContext:       connContext,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       2 * time.Minute,
		ErrorLog:          zap.NewStdLog(log.Named("http")),
	}
	if creds != nil {
		s.TLSConfig = creds.Server()
	}
	return s
}

// mountHealth adds /healthz and /readyz. node is empty for a controller. notReady returns the reasons why the
// daemon is not ready.
func mountHealth(mux *http.ServeMux, node cluster.NodeID, notReady func() []string) {
	answer := func(w http.ResponseWriter, code int, status string, reasons []string) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(code)
		// Encoding fails only if the client has disconnected.
		_ = json.NewEncoder(w).Encode(healthResponse{
			Status: status, Reasons: append([]string{}, reasons...), Node: node,
		})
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

func serveHTTP(ln net.Listener, handler http.Handler, creds *mtls.Credentials, log *zap.Logger) *httpService {
	s := &httpService{server: newHTTPServer(boundCalls(handler, maxCalls), creds, log), failed: make(chan error, 1)}
	go func() {
		defer close(s.failed)
		serve := s.server.Serve
		switch {
		case creds != nil && creds.Files().Optional:
			secure, plain := mtls.Split(ln)
			serve = func(net.Listener) error {
				go func() { _ = s.server.Serve(plain) }() // both share one listener and fail together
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

// stop drains in-flight requests for drainTimeout, aborts the rest, and waits for the server to exit.
func (s *httpService) stop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	if s.server.Shutdown(ctx) != nil {
		// Streams never finish; their clients fail over.
		_ = s.server.Close()
	}
	for range s.failed {
	}
}

// maxRequestBytes bounds a request to an agent. The handlers limit records to 4 MiB and return a typed error;
// the rest is headroom for the encoding.
const maxRequestBytes = 8 << 20

// bodyMethods are the HTTP methods whose requests may have a body.
var bodyMethods = []string{http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete}

// jsonByDefault treats an untyped or form body as JSON, so that "curl -d" works. Browser requests, recognized by their
// headers, are exempt: a foreign page may post forms but not JSON, so this would allow request forgery.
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

// maxStreams is the advertised HTTP/2 stream limit. Clients queue calls silently at the stream limit, whereas exceeding
// maxCalls returns an error. maxStreams is the higher of the two, so that overload is visible.
const maxStreams = 2 * maxCalls

type callsKey struct{}

// connContext adds a call counter, and the socket for the pacing of copies, to a connection's context.
func connContext(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(network.WithConn(ctx, mtls.Underlying(c)), callsKey{}, new(atomic.Int64))
}

// boundCalls rejects calls beyond limit concurrent calls per connection.
func boundCalls(next http.Handler, limit int64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if calls, ok := r.Context().Value(callsKey{}).(*atomic.Int64); ok {
			defer calls.Add(-1)
			if calls.Add(1) > limit {
				rest.WriteError(w, r, cluster.Limit("calls", time.Second,
					"this connection has %d calls in progress, which is the limit: open another one", limit))
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
