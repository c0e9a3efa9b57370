// Package mtls loads and reloads the certificates for mutual TLS. It does not authorize callers; see package access.
package mtls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
)

// recheckCerts is the minimum interval between checks for changed files. Handshakes trigger the checks.
const recheckCerts = time.Second

// Credentials holds a certificate, its key and the cluster's CA. A nil *Credentials means plain HTTP. It is
// safe for concurrent use.
//
// The certificate and key are reloaded when they change. An unusable pair leaves the previous one in use, so a
// partial rotation is harmless. The CA is read once.
type Credentials struct {
	files config.TLS
	pool  *x509.CertPool
	roots []*x509.Certificate

	// tokens reports whether clients may present a token instead of a certificate. It is set before serving.
	tokens func() bool

	mu struct {
		sync.Mutex
		cert    *tls.Certificate
		expiry  cluster.Expiry
		stamp   string
		checked time.Time
		// address and log are set for daemons. refused is the stamp of the last files that were logged as unusable.
		address string
		log     *zap.Logger
		refused string
	}
}

// Load reads the files. It returns nil if TLS is not configured.
func Load(files config.TLS) (*Credentials, error) {
	if !files.Enabled() {
		return nil, nil
	}
	dial.OrPlain.Store(files.Optional)
	roots, err := readBundle("tls.ca", files.CA)
	if err != nil {
		return nil, err
	}
	c := &Credentials{files: files, pool: poolOf(roots), roots: roots}
	if files.Cert == "" {
		return c, nil // a client with a token
	}
	if _, err := c.certificate(); err != nil {
		return nil, fmt.Errorf("tls.cert, tls.key: %w", err)
	}
	return c, nil
}

// readPool reads a CA bundle.
func readPool(key, file string) (*x509.CertPool, error) {
	certs, err := readBundle(key, file)
	if err != nil {
		return nil, err
	}
	return poolOf(certs), nil
}

func poolOf(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range certs {
		pool.AddCert(cert)
	}
	return pool
}

// readBundle returns at least one CA. It refuses an unusable certificate, which would otherwise be silently untrusted.
func readBundle(key, file string) (certs []*x509.Certificate, err error) {
	text, err := textfile.ReadPEM(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: certificate %d of %s is unusable: %w", key, len(certs)+1, file, err)
		}
		certs = append(certs, cert)
	}
	if len(certs) == 0 {
		return nil, fmt.Errorf("%s: %s contains no PEM certificate", key, file)
	}
	return certs, nil
}

// ServeAt checks that peers would accept the certificate for the advertised address, and applies the same
// check to reloaded files. An expired certificate passes, so that it can be replaced while the daemon runs.
func (c *Credentials) ServeAt(address string, log *zap.Logger) error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.address, c.mu.log = address, log
	return c.verify(c.mu.cert, address)
}

func (c *Credentials) verify(cert *tls.Certificate, address string) error {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("advertise: %w", err)
	}
	leaf := cert.Leaf
	if leaf.VerifyHostname(host) != nil {
		return fmt.Errorf("tls.cert: %s does not name %s, the advertised host (subject alternative names: %s); "+
			"advertise one of those, or issue another certificate: %s", c.files.Cert, host, namesOf(leaf),
			cmdline.TLSIssue.With("NAME", "--host", host))
	}
	options := x509.VerifyOptions{
		Roots: c.pool, Intermediates: poolOf(parseChain(cert.Certificate[1:])), CurrentTime: time.Now(),
	}
	if leaf.NotAfter.Before(options.CurrentTime) {
		options.CurrentTime = leaf.NotAfter
	}
	if i := c.ExpiryOf(parseChain(cert.Certificate)).Issuer; i.Name != "" && i.Expires.Before(options.CurrentTime) {
		return fmt.Errorf("tls.ca, tls.cert: peers would refuse %s, because %s expired at %s: renew that CA",
			c.files.Cert, i, i.Expires.Format(time.RFC3339))
	}
	for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		options.KeyUsages = []x509.ExtKeyUsage{use}
		if _, err := leaf.Verify(options); err != nil {
			return fmt.Errorf("tls.cert: the other daemons would refuse %s: %w; "+
				"it must be signed by the CA in %s and allow server and client authentication",
				c.files.Cert, err, c.files.CA)
		}
	}
	return nil
}

// namesOf lists the hosts that a certificate names.
func namesOf(leaf *x509.Certificate) string {
	names := slices.Clone(leaf.DNSNames)
	for _, ip := range leaf.IPAddresses {
		names = append(names, ip.String())
	}
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

// stampOf changes when one of the files does.
func stampOf(paths ...string) (string, error) {
	var s string
	for _, p := range paths {
		info, err := os.Stat(p)
		if err != nil {
			return "", err
		}
		s += fmt.Sprintf("%d.%d;", info.ModTime().UnixNano(), info.Size())
	}
	return s, nil
}

// readPair reads the certificate and key, ignoring a byte order mark.
func readPair(files config.TLS) (tls.Certificate, error) {
	cert, err := textfile.ReadPEM(files.Cert)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := textfile.ReadPEM(files.Key)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

func (c *Credentials) certificate() (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.cert != nil && time.Since(c.mu.checked) < recheckCerts {
		return c.mu.cert, nil
	}
	c.mu.checked = time.Now()
	stamp, err := stampOf(c.files.Cert, c.files.Key)
	if err == nil && c.mu.cert != nil && stamp == c.mu.stamp {
		return c.mu.cert, nil
	}
	var cert tls.Certificate
	if err == nil {
		cert, err = readPair(c.files)
	}
	if err == nil && c.mu.address != "" {
		err = c.verify(&cert, c.mu.address)
	}
	if err != nil {
		if c.mu.cert == nil {
			return nil, err
		}
		if c.mu.log != nil && c.mu.refused != stamp {
			c.mu.refused = stamp
			c.mu.log.Warn("the new certificate is unusable; keeping the previous one",
				zap.String("file", c.files.Cert), zap.Time("expires", c.mu.cert.Leaf.NotAfter), zap.Error(err))
		}
		return c.mu.cert, nil
	}
	c.mu.cert, c.mu.stamp, c.mu.expiry = &cert, stamp, c.ExpiryOf(parseChain(cert.Certificate))
	return c.mu.cert, nil
}

// AcceptTokens lets clients without a certificate complete the handshake while some returns true.
func (c *Credentials) AcceptTokens(some func() bool) {
	if c != nil {
		c.tokens = some
	}
}

// Server returns the TLS configuration of a listener.
func (c *Credentials) Server() *tls.Config {
	strict := &tls.Config{
		MinVersion: tls.VersionTLS13,
		ClientAuth: tls.RequireAndVerifyClientCert,
		ClientCAs:  c.pool,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return c.certificate()
		},
		NextProtos: []string{"h2", "http/1.1"},
	}
	if c.tokens == nil {
		return strict
	}
	// The access guard rejects callers that have neither a certificate nor a token.
	withTokens := strict.Clone()
	withTokens.ClientAuth = tls.VerifyClientCertIfGiven
	both := strict.Clone()
	both.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if c.tokens() {
			return withTokens, nil
		}
		return strict, nil
	}
	return both
}

// Client returns the TLS configuration for connections to daemons, or nil for plain HTTP.
func (c *Credentials) Client() *tls.Config {
	if c == nil {
		return nil
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		RootCAs:    c.pool,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if c.files.Cert == "" {
				return &tls.Certificate{}, nil
			}
			return c.certificate()
		},
	}
}

// Scheme returns "http" or "https".
func (c *Credentials) Scheme() string {
	if c == nil {
		return "http"
	}
	return "https"
}

// Files returns the configuration that the credentials were loaded from.
func (c *Credentials) Files() config.TLS { return c.files }

// Leaf returns the current certificate, or nil if there is none.
func (c *Credentials) Leaf() *x509.Certificate {
	if c == nil {
		return nil
	}
	cert, err := c.certificate()
	if err != nil {
		return nil
	}
	return cert.Leaf
}

// PeerCertificate returns the verified certificate that the daemon at address serves.
func (c *Credentials) PeerCertificate(ctx context.Context, address string) (*x509.Certificate, error) {
	if c == nil {
		return nil, errors.New("TLS is not configured")
	}
	conn, err := dial.TLS(ctx, c.Client(), address)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }() // only the handshake matters
	return conn.ConnectionState().PeerCertificates[0], nil
}
