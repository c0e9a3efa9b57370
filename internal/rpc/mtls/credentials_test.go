package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/testca"
)

// New connections use a rotated pair. A half-finished rotation leaves the old pair in use.
func TestCertificatesAreReadAgain(t *testing.T) {
	ca := testca.New(t)
	files := ca.Files(t, 1)
	c, err := Load(files)
	must.OK(t, err)
	serial := func() int64 {
		c.mu.Lock()
		c.mu.checked = time.Time{} // as if a second had passed
		c.mu.Unlock()
		cert, err := c.certificate()
		must.OK(t, err)
		leaf, err := x509.ParseCertificate(cert.Certificate[0])
		must.OK(t, err)
		return leaf.SerialNumber.Int64()
	}
	if n := serial(); n != 1 {
		t.Errorf("serial number %d, want 1", n)
	}
	must.OK(t, os.WriteFile(files.Cert, []byte("half a file"), 0o600))
	if n := serial(); n != 1 {
		t.Errorf("with a broken file: serial number %d, want 1", n)
	}
	ca.Reissue(t, files, 2)
	if n := serial(); n != 2 {
		t.Errorf("after the rotation: serial number %d, want 2", n)
	}
	if c.Server().MinVersion != tls.VersionTLS13 || c.Server().ClientAuth != tls.RequireAndVerifyClientCert {
		t.Error("the server does not ask for TLS 1.3 with a client's certificate")
	}
}

// A byte order mark and CRLF line endings are accepted.
func TestCertificatesAsEditorsSaveThem(t *testing.T) {
	files := testca.New(t).Files(t, 7)
	for _, path := range []string{files.Cert, files.Key, files.CA} {
		text, err := os.ReadFile(path)
		must.OK(t, err)
		must.OK(t, os.WriteFile(path, []byte("\ufeff"+strings.ReplaceAll(string(text), "\n", "\r\n")), 0o600))
	}
	if _, err := Load(files); err != nil {
		t.Error(err)
	}
}

// A reloaded certificate that does not name the advertised host is ignored.
func TestRotationToAnotherHostIsNotTaken(t *testing.T) {
	ca := testca.New(t)
	files := ca.Files(t, 1)
	c, err := Load(files)
	must.OK(t, err)
	must.OK(t, c.ServeAt("127.0.0.1:7500", zap.NewNop()))
	ca.Reissue(t, files, 2, func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 7)} })
	c.mu.Lock()
	c.mu.checked = time.Time{} // as if a second had passed
	c.mu.Unlock()
	if cert, err := c.certificate(); err != nil || cert.Leaf.SerialNumber.Int64() != 1 {
		t.Errorf("after a rotation to another host's certificate: %v, %v", cert, err)
	}
}
