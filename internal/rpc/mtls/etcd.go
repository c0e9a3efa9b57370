package mtls

import (
	"crypto/tls"
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/config"
)

// EtcdClient returns the TLS configuration for connections to etcd, or nil for plain HTTP.
func EtcdClient(e config.Etcd) (*tls.Config, error) {
	if len(e.Endpoints) == 0 || !strings.HasPrefix(e.Endpoints[0], "https://") {
		return nil, nil
	}
	t := &tls.Config{MinVersion: tls.VersionTLS12}
	if e.CA != "" {
		var err error
		if t.RootCAs, err = readPool("controller.etcd.ca", e.CA); err != nil {
			return nil, err
		}
	}
	if e.Cert == "" {
		return t, nil
	}
	own := &Credentials{files: config.TLS{Cert: e.Cert, Key: e.Key}}
	if _, err := own.certificate(); err != nil {
		return nil, fmt.Errorf("controller.etcd.cert, key: %w", err)
	}
	t.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own.certificate() }
	return t, nil
}
