package daemon

import (
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/testca"
)

// The dialer checks the identity of the daemon that answers. Only agents of the first release, which send no name, are
// exempt.
func TestDialerChecksIdentity(t *testing.T) {
	dial := dialer(nil, func() string { return "" },
		func(controller.Daemon) []string { return []string{"10.0.0.1:7400", "10.0.0.2:7400"} })
	for _, tc := range []struct {
		answer string
		code   int
		want   string
	}{
		{`{"status":"ok","reasons":[],"node":"n1"}`, 200, ""},
		{`{"status":"ok","reasons":[]}`, 200, ""},
		{`{"status":"ok","reasons":[],"node":"n2"}`, 200, "node n2 answers there"},
		{`{"status":"ok","controller":"ctl-1"}`, 200, "controller ctl-1 answers there"},
		{`welcome`, 200, "another service answers there"},
		{`{}`, 404, "404"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if got := r.Header.Get(controllersHeader); got != "10.0.0.1:7400,10.0.0.2:7400" {
				t.Errorf("it is told that the controllers are at %q", got)
			}
			w.WriteHeader(tc.code)
			_, _ = w.Write([]byte(tc.answer))
		}))
		_, err := dial(t.Context(), controller.Daemon{Node: "n1", Address: server.Listener.Addr().String()})
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%d %s: got %v, want %q", tc.code, tc.answer, err, tc.want)
		}
		server.Close()
	}
	closed := httptest.NewServer(nil)
	closed.Close()
	if _, err := dial(t.Context(), controller.Daemon{
		Node: "n1", Address: closed.Listener.Addr().String(),
	}); err == nil {
		t.Error("nobody listens, and that is fine")
	}
}

// The dialer returns a certificate's expiry, even if it rejects the certificate as expired.
func TestDialerReportsCertificateExpiry(t *testing.T) {
	ca := testca.New(t)
	mine, err := mtls.Load(ca.Files(t, 1))
	must.OK(t, err)
	for _, left := range []time.Duration{time.Minute, -time.Minute} {
		end := time.Now().Add(left).Truncate(time.Second)
		files := ca.Files(t, 2)
		ca.Reissue(t, files, 3, func(c *x509.Certificate) { c.NotAfter = end })
		theirs, err := mtls.Load(files)
		must.OK(t, err)
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		must.OK(t, err)
		if err := theirs.ServeAt(ln.Addr().String(), zap.NewNop()); err != nil {
			t.Errorf("a daemon with %s left does not start: %v", left, err)
		}
		mux := http.NewServeMux()
		mountHealth(mux, "n1", func() []string { return nil })
		web := serveHTTP(ln, mux, theirs, zap.NewNop())
		expires, err := dialer(mine, func() string { return "" },
			func(controller.Daemon) []string { return nil })(t.Context(),
			controller.Daemon{Node: "n1", Address: ln.Addr().String()})
		if !expires.Certificate.Equal(end) || (err == nil) != (left > 0) {
			t.Errorf("with %s left: expires %v, want %s; %v", left, expires, end, err)
		}
		web.stop(t.Context())
	}
}
