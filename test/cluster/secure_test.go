package cluster_test

import (
	"crypto/tls"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// TestClusterIsSecuredWhileItServes switches a plain cluster to TLS and then to another CA, by rolling restarts.
// Clients must see no errors, and in the end a certificate is required.
func TestClusterIsSecuredWhileItServes(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 3, patient...)
	e.orders(6, 0)
	dir := t.TempDir()
	daemons := slices.Concat(e.cluster.Controllers, e.cluster.Agents)
	plain := map[string][]string{}
	for _, p := range daemons {
		plain[p.Name] = p.Args
	}
	restartAll := func(more ...string) {
		t.Helper()
		for _, p := range daemons {
			e.must(p.Stop(20 * time.Second))
			p.Args = slices.Concat(plain[p.Name], more)
			e.starts(p)
		}
	}
	authority := func(name string) *harness.Authority {
		a, err := harness.NewAuthority(name)
		e.must(err)
		return a
	}
	trust := func(cert tls.Certificate, as ...*harness.Authority) {
		pool, err := harness.Trust(dir, as...)
		e.must(err)
		e.cluster.Secure(&tls.Config{
			MinVersion: tls.VersionTLS13, RootCAs: pool, Certificates: []tls.Certificate{cert},
		})
	}
	first, second := authority("first"), authority("second")
	cert, err := first.Issue(dir, "part")
	e.must(err)
	_, err = harness.Trust(dir, first)
	e.must(err)

	restartAll(append(harness.TLSArgs(dir), "--tls-optional")...)
	trust(cert, first) // clients use TLS from here on
	restartAll(harness.TLSArgs(dir)...)
	if resp, err := http.Get("http://" + e.cluster.Agents[0].Address + "/healthz"); err == nil {
		if err := resp.Body.Close(); err != nil || resp.StatusCode == http.StatusOK {
			t.Errorf("a secured agent answers a plain request: %s", resp.Status)
		}
	}

	trust(cert, first, second)
	restartAll(harness.TLSArgs(dir)...)
	cert, err = second.Issue(dir, "part") // daemons reload it automatically
	e.must(err)
	pool, err := harness.Trust(dir, second)
	e.must(err)
	for _, p := range daemons {
		e.until(p.Name+" shows its new certificate", func() error {
			conn, err := tls.Dial("tcp", p.Address, &tls.Config{
				MinVersion: tls.VersionTLS13, RootCAs: pool, Certificates: []tls.Certificate{cert},
			})
			if err != nil {
				return err
			}
			return conn.Close()
		})
	}
	trust(cert, second)
	restartAll(harness.TLSArgs(dir)...)
	e.verdict()
}
