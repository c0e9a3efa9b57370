// Package testca issues loopback certificates into temporary directories. It is for tests, not for the product.
package testca

import (
	"crypto/x509"
	"math/big"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// CA signs certificates for a test.
type CA struct {
	*harness.Authority
	File string
}

// New creates a CA.
func New(t *testing.T) *CA {
	t.Helper()
	dir := t.TempDir()
	a, err := harness.NewAuthority("test authority")
	if err == nil {
		_, err = harness.Trust(dir, a)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &CA{a, filepath.Join(dir, "ca.pem")}
}

// Reissue overwrites files with a new loopback certificate that has the given serial number.
func (a *CA) Reissue(t *testing.T, files config.TLS, serial int64, changes ...func(*x509.Certificate)) {
	t.Helper()
	changes = append(changes, func(c *x509.Certificate) { c.SerialNumber = big.NewInt(serial) })
	if _, err := a.Issue(filepath.Dir(files.Cert), "", changes...); err != nil {
		t.Fatal(err)
	}
}

// Files issues a loopback certificate into a new directory.
func (a *CA) Files(t *testing.T, serial int64, changes ...func(*x509.Certificate)) config.TLS {
	t.Helper()
	dir := t.TempDir()
	f := config.TLS{Cert: filepath.Join(dir, "cert.pem"), Key: filepath.Join(dir, "key.pem"), CA: a.File}
	a.Reissue(t, f, serial, changes...)
	return f
}
