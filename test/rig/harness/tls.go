package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// Authority is the CA of a test cluster.
type Authority struct {
	Cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewAuthority creates a self-signed CA.
func NewAuthority(name string) (*Authority, error) {
	cert, key, err := sign(&x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign, NotAfter: time.Now().Add(90 * 24 * time.Hour),
	}, nil)
	return &Authority{cert, key}, err
}

// Renew gives the CA a new certificate for the same key, so that what it has issued stays valid.
func (a *Authority) Renew(notAfter time.Time) error {
	template := *a.Cert
	template.NotAfter = notAfter
	raw, err := x509.CreateCertificate(rand.Reader, &template, &template, &a.key.PublicKey, a.key)
	if err == nil {
		a.Cert, err = x509.ParseCertificate(raw)
	}
	return err
}

// Issue makes a certificate for clients and for servers on loopback, writes it to cert.pem and key.pem in a directory,
// and returns it.
func (a *Authority) Issue(dir, name string, changes ...func(*x509.Certificate)) (tls.Certificate, error) {
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage:    x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth,
			x509.ExtKeyUsageClientAuth},
		NotAfter: time.Now().Add(90 * 24 * time.Hour), // the status warns of an earlier expiry
	}
	for _, change := range changes {
		change(template)
	}
	leaf, key, err := sign(template, a)
	if err != nil {
		return tls.Certificate{}, err
	}
	raw, err := x509.MarshalECPrivateKey(key)
	if err == nil {
		err = writePEM(filepath.Join(dir, "key.pem"), "EC PRIVATE KEY", raw)
	}
	if err == nil {
		err = writePEM(filepath.Join(dir, "cert.pem"), "CERTIFICATE", leaf.Raw)
	}
	return tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: key}, err
}

// Trust writes CA certificates to ca.pem in dir, and returns them as a pool.
func Trust(dir string, authorities ...*Authority) (*x509.CertPool, error) {
	pool, ders := x509.NewCertPool(), [][]byte(nil)
	for _, a := range authorities {
		pool.AddCert(a.Cert)
		ders = append(ders, a.Cert.Raw)
	}
	return pool, writePEM(filepath.Join(dir, "ca.pem"), "CERTIFICATE", ders...)
}

// TLSArgs returns the daemon flags for the TLS files in dir.
func TLSArgs(dir string) []string {
	return []string{"--tls-cert", filepath.Join(dir, "cert.pem"), "--tls-key", filepath.Join(dir, "key.pem"),
		"--tls-ca", filepath.Join(dir, "ca.pem")}
}

// SecureWith creates a CA and one shared certificate in dir, and makes the daemons and the Dialer use them.
func (o *Options) SecureWith(dir string, changes ...func(*x509.Certificate)) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	a, err := NewAuthority("harness")
	if err != nil {
		return err
	}
	cert, err := a.Issue(dir, "part", changes...)
	if err != nil {
		return err
	}
	pool, err := Trust(dir, a)
	if err != nil {
		return err
	}
	flags := TLSArgs(dir)
	o.ControllerArgs, o.AgentArgs = slices.Concat(o.ControllerArgs, flags), slices.Concat(o.AgentArgs, flags)
	o.Dialer = new(Dialer)
	o.secured.Store(newWire("https", &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: pool, Certificates: []tls.Certificate{cert},
	}, flags...))
	return nil
}

func writePEM(path, kind string, ders ...[]byte) error {
	var b []byte
	for _, der := range ders {
		b = append(b, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
	}
	// Replace the file atomically, because daemons reload it.
	if err := os.WriteFile(path+".new", b, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// sign signs a template with a CA, or self-signs it if by is nil.
func sign(template *x509.Certificate, by *Authority) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	if by == nil {
		by = &Authority{template, key}
	}
	template.NotBefore = time.Now().Add(-time.Hour)
	raw, err := x509.CreateCertificate(rand.Reader, template, by.Cert, &key.PublicKey, by.key)
	if err != nil {
		return nil, nil, err
	}
	cert, err := x509.ParseCertificate(raw)
	return cert, key, err
}
