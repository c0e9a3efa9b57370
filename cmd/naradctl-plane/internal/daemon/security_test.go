package daemon

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
)

func TestOnlyControllersAnnounceControllers(t *testing.T) {
	guard := &access.Guard{
		Access:      func() cluster.Access { return cluster.Access{Enforced: true} },
		Controllers: func() []string { return []string{"c1:7400"} },
		Nodes:       func() []string { return []string{"n1:7500"} },
	}
	for host, want := range map[string]bool{"c1": true, "n1": false, "alice": false} {
		learned := false
		handler := withControllerHints(func([]string) { learned = true }, http.NotFoundHandler())
		r := httptest.NewRequest(http.MethodGet, "/healthz", nil)
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{DNSNames: []string{host}}}}
		r.Header.Set(controllersHeader, host+":7401")
		guard.Wrap(access.Routes(), handler).ServeHTTP(httptest.NewRecorder(), r)
		if learned != want {
			t.Errorf("addresses from %s: learned=%t", host, learned)
		}
	}
}
