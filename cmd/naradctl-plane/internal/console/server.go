// Package console serves the web console on loopback. It holds the operator's credentials and forwards a fixed list
// of API calls, so the browser needs no certificate. It contains no cluster logic and offers no call that loses data.
//
// The front end is in web/. make console builds it into dist/, which is committed so that go install needs no Node.js.
package console

import (
	"embed"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

//go:embed dist
var dist embed.FS

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'"

// Options configures a console.
type Options struct {
	// Listen is a loopback host:port. If it is empty, port 7600 is used, or a free port if that one is taken.
	Listen string
	Client *client.Client
	// ReadOnly refuses every call that changes the cluster.
	ReadOnly bool
	// Announce receives a one-time sign-in URL at startup, and a new one whenever that has been used.
	Announce func(url string)
}

// Start serves the console until stop is called.
func Start(o Options) (stop func(), err error) {
	assets, err := fs.Sub(dist, "dist")
	if err != nil {
		return nil, err
	}
	ln, err := listen(o.Listen)
	if err != nil {
		return nil, err
	}
	auth := newSession(o.ReadOnly, func(token string) {
		o.Announce(fmt.Sprintf("http://%s/?token=%s", ln.Addr(), token))
	})
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(assets))
	mux.HandleFunc("POST /session", auth.signIn)
	mux.Handle("POST /api/", auth.require(http.StripPrefix("/api", newProxy(o.Client, o.ReadOnly))))
	server := &http.Server{Handler: sameOriginOnly(mux), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	var wg sync.WaitGroup
	wg.Go(func() { _ = server.Serve(ln) }) // returns when the server is closed
	return func() {
		_ = server.Close() // the console has no state to lose
		wg.Wait()
	}, nil
}

func listen(address string) (net.Listener, error) {
	if address == "" {
		if ln, err := listen("127.0.0.1:7600"); err == nil {
			return ln, nil
		}
		address = "127.0.0.1:0"
	}
	if !isLoopback(address) {
		return nil, cluster.Invalid("listen", "%q is not a loopback host:port such as 127.0.0.1:7600; "+
			"to use the console from another host, forward the port with ssh -L", address)
	}
	ln, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("%w; choose another address with --listen", err)
	}
	return ln, nil
}

func isLoopback(hostPort string) bool {
	host := (&url.URL{Host: hostPort}).Hostname()
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// sameOriginOnly refuses other sites, including those that resolve their own name to loopback. Any port is accepted
// in Host, so that the console works through a forwarded port.
func sameOriginOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cache-Control", "no-store")
		if origin := r.Header.Get("Origin"); !isLoopback(r.Host) || origin != "" && origin != "http://"+r.Host {
			http.Error(w, "the console accepts requests only from its own loopback origin", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}
