package daemon

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
)

// serveDebug serves pprof on a separate listener. Validation restricts it to loopback, because profiles expose
// internals and cost CPU.
func serveDebug(address string, log *zap.Logger) (stop func(), err error) {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return serveAuxiliary("debug.listen", address, mux, log)
}

// serveMetrics serves /metrics to scrapers without credentials.
func serveMetrics(address string, metrics http.Handler, log *zap.Logger) (stop func(), err error) {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", metrics)
	return serveAuxiliary("telemetry.metrics_listen", address, mux, log)
}

// serveAuxiliary serves handler on a separate listener until stop is called. An empty address disables it.
func serveAuxiliary(key, address string, handler http.Handler, log *zap.Logger) (stop func(), err error) {
	if address == "" {
		return func() {}, nil
	}
	ln, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("%s: listen on %s: %w", key, address, err)
	}
	handler = rest.BrowserGuard{TrustedNetwork: true}.Wrap(handler) // scrapers may use any name
	s := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second, ErrorLog: zap.NewStdLog(log.Named("http"))}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = s.Serve(ln) // it ends with stop; nothing depends on it
	}()
	log.Info("auxiliary listener started", zap.String("key", key), zap.Stringer("address", ln.Addr()))
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if s.Shutdown(ctx) != nil {
			_ = s.Close() // a profile that is being taken is cut off
		}
		<-done
	}, nil
}
