package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/otel/metric"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/controller"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
)

// recheckCerts is how often the files are looked at for a change, at most: at handshakes.
const recheckCerts = time.Second

// credentials are one certificate, its key and the authority that signed all of the cluster's. Every
// connection is mutually authenticated: both sides show a certificate of that authority. A nil *credentials
// means plain HTTP.
//
// Certificate and key are read again when they change. A pair that can't be read leaves the old one in
// use, so that half a rotation does no harm. The authority is read at start.
type credentials struct {
	files config.TLS
	pool  *x509.CertPool

	// tokens says whether clients may have a token in place of a certificate; nil is never. It is set before anything is served.
	tokens func() bool

	mu struct {
		sync.Mutex
		cert    *tls.Certificate
		stamp   string
		checked time.Time
		// address and log are a daemon's; refused is the stamp of the files that were complained of.
		address string
		log     *zap.Logger
		refused string
	}
}

// loadCredentials reads the files; nil when none is named.
func loadCredentials(files config.TLS) (*credentials, error) {
	if !files.Enabled() {
		return nil, nil
	}
	dial.OrPlain.Store(files.Optional)
	pool, err := readPool("tls.ca", files.CA)
	if err != nil {
		return nil, err
	}
	c := &credentials{files: files, pool: pool}
	if files.Cert == "" {
		return c, nil // a client with a token
	}
	if _, err := c.certificate(); err != nil {
		return nil, fmt.Errorf("tls.cert, tls.key: %w", err)
	}
	return c, nil
}

// readPool reads the certificates of an authority.
func readPool(key, file string) (*x509.CertPool, error) {
	pem, err := config.ReadMarked(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s: %s holds no certificate in PEM", key, file)
	}
	return pool, nil
}

// serveAt refuses a certificate that others would refuse when they dial this daemon at the address that it advertises, or when it
// dials them; from then on, too, for new files. That it has expired is told while the daemon runs: a new one is read then.
func (c *credentials) serveAt(address string, log *zap.Logger) error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.address, c.mu.log = address, log
	return c.verify(c.mu.cert, address)
}

func (c *credentials) verify(cert *tls.Certificate, address string) error {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("advertise: %w", err)
	}
	leaf := cert.Leaf
	if leaf.VerifyHostname(host) != nil {
		return fmt.Errorf("tls.cert: %s does not name %s, the host that this daemon advertises, but %s: nobody could connect to it; "+
			"get a certificate with %s among its subject alternative names, or advertise a host that it names",
			c.files.Cert, host, namesOf(leaf), host)
	}
	options := x509.VerifyOptions{Roots: c.pool, Intermediates: x509.NewCertPool(), CurrentTime: time.Now()}
	if leaf.NotAfter.Before(options.CurrentTime) {
		options.CurrentTime = leaf.NotAfter
	}
	for _, der := range cert.Certificate[1:] {
		if between, err := x509.ParseCertificate(der); err == nil {
			options.Intermediates.AddCert(between)
		}
	}
	for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		options.KeyUsages = []x509.ExtKeyUsage{use}
		if _, err := leaf.Verify(options); err != nil {
			return fmt.Errorf("tls.cert: the other daemons would refuse %s: %w; it must be signed by the authority in %s, and be good for servers and clients",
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

// readPair reads the files as editors save them: a first line behind a byte-order mark would be no PEM.
func readPair(files config.TLS) (tls.Certificate, error) {
	cert, err := config.ReadMarked(files.Cert)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := config.ReadMarked(files.Key)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

func (c *credentials) certificate() (*tls.Certificate, error) {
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
			c.mu.log.Warn("the new certificate is of no use; the one before stays in use",
				zap.String("file", c.files.Cert), zap.Time("expires", c.mu.cert.Leaf.NotAfter), zap.Error(err))
		}
		return c.mu.cert, nil
	}
	c.mu.cert, c.mu.stamp = &cert, stamp
	return c.mu.cert, nil
}

// takeTokens lets clients without a certificate in as far as the guard, while some have a token.
func (c *credentials) takeTokens(some func() bool) {
	if c != nil {
		c.tokens = some
	}
}

// server is for a listener.
func (c *credentials) server() *tls.Config {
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
	// Who comes without either is refused by the guard.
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

// client is for connections to daemons; nil without credentials.
func (c *credentials) client() *tls.Config {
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

// scheme is what addresses are dialled with.
func (c *credentials) scheme() string {
	if c == nil {
		return "http"
	}
	return "https"
}

// credentialsFlags are the command line tool's.
func (a *app) credentialsFlags(set func(p *string, name, value, usage string)) {
	set(&a.tls.Cert, "tls-cert", os.Getenv("NARADPLANE_TLS_CERT"), "certificate in PEM, for daemons that use TLS (environment: NARADPLANE_TLS_CERT)")
	set(&a.tls.Key, "tls-key", os.Getenv("NARADPLANE_TLS_KEY"), "its key (environment: NARADPLANE_TLS_KEY)")
	set(&a.tokenFile, "token-file", os.Getenv("NARADPLANE_TOKEN_FILE"), "file with a token, in place of a certificate (environment: NARADPLANE_TOKEN_FILE)")
	set(&a.tls.CA, "tls-ca", os.Getenv("NARADPLANE_TLS_CA"), "certificate of the authority (environment: NARADPLANE_TLS_CA)")
}

// dialCredentials loads what the flags name.
func (a *app) dialCredentials() error {
	if a.tokenFile != "" {
		b, err := config.ReadMarked(a.tokenFile)
		if a.token = strings.TrimSpace(string(b)); err == nil && (a.token == "" || strings.ContainsAny(a.token, " \t\r\n")) {
			err = errors.New("it holds no token, or more than one")
		}
		if err != nil {
			return withCode(codeUsage, fmt.Errorf("--token-file %s: %w", a.tokenFile, err))
		}
	}
	if !a.tls.Enabled() {
		return nil
	}
	files := []string{a.tls.Cert, a.tls.Key, a.tls.CA}
	if a.token != "" && a.tls.Cert == "" && a.tls.Key == "" {
		files = []string{a.tls.CA}
	}
	if slices.Contains(files, "") {
		return withCode(codeUsage, errors.New("--tls-cert, --tls-key and --tls-ca go together; with --token-file --tls-ca is enough"))
	}
	for _, path := range files {
		if err := config.CheckPath(path); err != nil {
			return withCode(codeUsage, fmt.Errorf("--tls-cert, --tls-key, --tls-ca: %w", err))
		}
	}
	var err error
	a.creds, err = loadCredentials(a.tls)
	if err != nil {
		return withCode(codeUsage, err)
	}
	return nil
}

// remindEvery is how often a daemon logs that its certificate is about to expire.
const remindEvery = 12 * time.Hour

// watchExpiry has a daemon tell when its own certificate expires: by a metric, and in the log from some days before. The returned
// function ends it and waits.
func (c *credentials) watchExpiry(prefix string, m metric.Meter, log *zap.Logger) (end func(), err error) {
	if c == nil {
		return func() {}, nil
	}
	_, err = m.Int64ObservableGauge(prefix+"_certificate_expiry_timestamp_seconds",
		metric.WithDescription("When this daemon's certificate expires, in Unix time."),
		metric.WithInt64Callback(func(_ context.Context, o metric.Int64Observer) error {
			o.Observe(c.expiry().Unix())
			return nil
		}))
	if err != nil {
		return nil, fmt.Errorf("register the certificate's metric: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(time.Minute)
		defer tick.Stop()
		for said := (time.Time{}); ; {
			if now := time.Now(); now.Sub(said) >= remindEvery && c.remind(now, log) {
				said = now
			}
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
		}
	})
	return func() { cancel(); wg.Wait() }, nil
}

// expiry is when the certificate in use expires.
func (c *credentials) expiry() time.Time {
	cert, err := c.certificate()
	if err != nil {
		return time.Time{}
	}
	return cert.Leaf.NotAfter
}

// remind logs that the certificate is about to expire, or has, and says whether it is so.
func (c *credentials) remind(now time.Time, log *zap.Logger) bool {
	end := c.expiry()
	fields := []zap.Field{zap.String("file", c.files.Cert), zap.Time("expires", end)}
	switch left := end.Sub(now); {
	case left <= 0:
		log.Error("the certificate has expired: nobody can connect to this daemon, nor it to others; replace the files, they are read again", fields...)
	case left <= controller.CertificateNotice:
		log.Warn("the certificate expires soon: replace the files, they are read again", fields...)
	default:
		return false
	}
	return true
}
