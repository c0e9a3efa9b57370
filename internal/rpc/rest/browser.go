package rest

import (
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// BrowserGuard keeps web pages from using a visitor's browser to act on the cluster. It refuses cross-origin writes,
// and, against DNS rebinding, plain HTTP requests that reach a loopback address under an unknown domain name.
type BrowserGuard struct {
	// Own are the daemon's own addresses, as host:port.
	Own []string
	// Allowed are the host names of reverse proxies. Pages served from them are trusted.
	Allowed []string
	// TrustedNetwork limits the Host check to browsers, because a mesh proxy delivers any name on loopback.
	TrustedNetwork bool
}

// Wrap passes acceptable requests to next and refuses the others.
func (g BrowserGuard) Wrap(next http.Handler) http.Handler {
	origins := http.NewCrossOriginProtection()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !g.acceptsHost(r):
			WriteError(w, r, cluster.Errorf(cluster.ReasonForbidden,
				"unknown Host %q: connect by IP address or localhost, or add the name to allowed_hosts", r.Host))
		case origins.Check(r) != nil && !g.trustsOrigin(r.Header.Get("Origin")):
			WriteError(w, r, cluster.Errorf(cluster.ReasonForbidden,
				"cross-origin request from %q: to trust that site, add its host to allowed_hosts",
				r.Header.Get("Origin")))
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func (g BrowserGuard) acceptsHost(r *http.Request) bool {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if r.TLS != nil || !ok || !local.IP.IsLoopback() || g.TrustedNetwork && !fromBrowser(r) {
		return true
	}
	// Public DNS cannot rebind IP addresses, localhost, or names without a dot such as nginx's upstream names.
	host := hostname(r.Host)
	if net.ParseIP(host) != nil || !strings.Contains(host, ".") || strings.HasSuffix(host, ".localhost") {
		return true
	}
	return containsHost(g.Own, host) || containsHost(g.Allowed, host)
}

func (g BrowserGuard) trustsOrigin(origin string) bool {
	u, err := url.Parse(origin)
	return err == nil && u.Host != "" && containsHost(g.Allowed, hostname(u.Host))
}

func fromBrowser(r *http.Request) bool {
	return r.Header.Get("Origin") != "" || strings.HasPrefix(r.UserAgent(), "Mozilla/")
}

func containsHost(addresses []string, host string) bool {
	return slices.ContainsFunc(addresses, func(address string) bool { return hostname(address) == host })
}

func hostname(address string) string {
	u := url.URL{Host: address}
	return strings.ToLower(strings.TrimSuffix(u.Hostname(), "."))
}
