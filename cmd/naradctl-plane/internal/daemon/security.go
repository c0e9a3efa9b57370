package daemon

import (
	"net"
	"net/http"
	"os"
	"strings"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
)

// browserGuard returns the cross-site protection for the listeners of a process.
func browserGuard(c config.Config) rest.BrowserGuard {
	hostname, _ := os.Hostname() // without it, the other names still work
	return rest.BrowserGuard{
		Own:            []string{hostname, c.Controller.AdvertiseAddress(), c.Agent.AdvertiseAddress()},
		Allowed:        c.AllowedHosts,
		TrustedNetwork: c.Insecure,
	}
}

// withControllerHints passes the addresses in a controller's dial-back to learn. An agent trusts whatever answers at
// those addresses, so the header of any other caller is ignored.
func withControllerHints(learn func([]string), next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		list := r.Header.Get(controllersHeader)
		if list != "" && r.URL.Path == "/healthz" && access.CallerOf(r.Context()).SpeaksForControllers() {
			learn(strings.Split(list, ","))
		}
		next.ServeHTTP(w, r)
	})
}

func warnOfWildcard(creds *mtls.Credentials, address string, log *zap.Logger) {
	if leaf := creds.Leaf(); leaf != nil && access.ReliesOnWildcard(leaf, address) {
		host, _, _ := net.SplitHostPort(address)
		log.Warn(
			"the certificate covers this host only by a wildcard, so every such certificate has this daemon's "+
				"access; give each host its own: "+cmdline.TLSIssue.With(host, "--host", host).String(),
			zap.String("file", creds.Files().Cert))
	}
}
