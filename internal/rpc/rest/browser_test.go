package rest

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestBrowserGuard(t *testing.T) {
	for _, c := range []struct {
		name, method, host, origin, site string
		trustedNetwork, refused          bool
	}{
		{name: "curl", method: "POST"},
		{name: "localhost", method: "POST", host: "localhost:7400"},
		{name: "IPv6", method: "POST", host: "[::1]:7400"},
		{name: "advertised name", method: "POST", host: "Node-1.Example.:7400"},
		{name: "nginx upstream", method: "POST", host: "controllers"},
		{name: "proxy that keeps Host", method: "POST", host: "proxy.example", origin: "http://proxy.example"},
		{name: "proxy that rewrites Host", method: "POST", origin: "http://proxy.example:8080"},
		{name: "HTTPS proxy", method: "POST", origin: "https://other.example", site: "same-origin"},
		{name: "mesh proxy", method: "POST", host: "narad.mesh", trustedNetwork: true},
		{name: "foreign origin", method: "POST", origin: "http://other.example", refused: true},
		{name: "sandboxed page", method: "POST", origin: "null", refused: true},
		{name: "page on another port", method: "PUT", origin: "http://127.0.0.1:1", site: "same-site", refused: true},
		{name: "cross-site without origin", method: "POST", site: "cross-site", refused: true},
		{name: "foreign host", method: "DELETE", host: "other.example", refused: true},
		{name: "read under a foreign host", method: "GET", host: "localhost.other.example:7400", refused: true},
		{name: "browser on a trusted network", method: "POST", host: "other.example", origin: "http://other.example",
			trustedNetwork: true, refused: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			guard := BrowserGuard{
				Own: []string{"node-1.example:7400"}, Allowed: []string{"proxy.example"},
				TrustedNetwork: c.trustedNetwork,
			}
			server := httptest.NewServer(guard.Wrap(http.NotFoundHandler()))
			defer server.Close()
			req, err := http.NewRequestWithContext(t.Context(), c.method, server.URL+"/v1/topics", nil)
			if err != nil {
				t.Fatal(err)
			}
			req.Host = cmp.Or(c.host, req.Host)
			req.Header.Set("Origin", c.origin)
			req.Header.Set("Sec-Fetch-Site", c.site)
			resp, err := server.Client().Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if refused := resp.StatusCode == http.StatusForbidden; refused != c.refused {
				t.Errorf("status %s, want refused=%t", resp.Status, c.refused)
			}
		})
	}
}
