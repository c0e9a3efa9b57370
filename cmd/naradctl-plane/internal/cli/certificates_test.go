package cli

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/rpc/pki"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// A client's own files are checked even if no controller answers, which is what an expired certificate looks like.
func TestClientIsWarnedOfItsOwnExpiry(t *testing.T) {
	const day, expired = 24 * time.Hour, time.Nanosecond
	const renewUser, renewCA = "tls issue alice --renew", "tls init --renew"
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	for name, tc := range map[string]struct {
		ca, user     time.Duration
		verb, remedy string
	}{
		"nothing is due":         {100 * day, 15 * day, "status", ""},
		"the certificate":        {100 * day, 3 * day, "status", renewUser},
		"only the CA helps":      {3 * day, 100 * day, "status", renewCA},
		"no notice elsewhere":    {100 * day, 3 * day, "members", ""},
		"expired":                {100 * day, expired, "members", renewUser},
		"expired, and told once": {100 * day, expired, "status", renewUser},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			ca, err := pki.Init(dir, tc.ca)
			must.OK(t, err)
			user, err := pki.Issue(dir, "alice", nil, tc.user)
			must.OK(t, err)
			warnings := func() (lines []string) {
				r := run(t, "", "cluster", tc.verb, "--addr", server.Listener.Addr().String(), "--timeout", "10ms",
					"--tls-ca", ca.CertFile, "--tls-cert", user.CertFile, "--tls-key", user.KeyFile)
				for line := range strings.Lines(r.stderr) {
					if strings.HasPrefix(line, "warning:") {
						lines = append(lines, line)
					}
				}
				return lines
			}
			if tc.remedy != "" {
				if got := warnings(); len(got) != 1 || !strings.Contains(got[0], tc.remedy) {
					t.Fatalf("got %q, want one warning that advises %q", got, tc.remedy)
				}
				ok(t, "", append(strings.Fields(tc.remedy), "--dir", dir)...)
			}
			if tc.remedy == renewCA { // the certificate ended with the old CA
				ok(t, "", append(strings.Fields(renewUser), "--dir", dir)...)
			}
			if got := warnings(); len(got) != 0 {
				t.Errorf("got %q, want no warning", got)
			}
		})
	}
}

func TestAHostsExpiredCertificateNamesSetup(t *testing.T) {
	dir := t.TempDir()
	ca := must.Get(pki.Init(dir, time.Hour))
	user := must.Get(pki.Issue(dir, "alice", nil, time.Hour))
	host := must.Get(pki.Issue(dir, "host", []string{"127.0.0.1"}, time.Nanosecond))
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	pair := must.Get(tls.LoadX509KeyPair(host.CertFile, host.KeyFile))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	server.StartTLS()
	defer server.Close()
	run(t, "", "cluster", "members", "--addr", server.Listener.Addr().String(), "--tls-ca", ca.CertFile,
		"--tls-cert", user.CertFile, "--tls-key", user.KeyFile).is(t, codeError, "naradctl-plane setup")
}
