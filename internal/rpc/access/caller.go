package access

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Caller is who sent a request, as far as something proves it.
type Caller struct {
	// Name is that of the certificate or of the token; empty when there is neither.
	Name  string
	grant cluster.Grant
	// cert is the client's, also when a controller has forwarded the request.
	cert       *x509.Certificate
	controller bool
	node       bool
	enforced   bool
}

// IsAdmin says whether the caller may do everything, also when that is enforced. A controller's own certificate is the way back in for who
// has lost all others.
func (c *Caller) IsAdmin() bool {
	return c != nil && (c.controller || c.grant.Role == cluster.RoleAdmin)
}

type callerKey struct{}

// CallerOf returns who sent the request of a context; nil without a guard.
func CallerOf(ctx context.Context) *Caller {
	c, _ := ctx.Value(callerKey{}).(*Caller)
	return c
}

// CertificateHeader carries a client's certificate to the leader, which judges by it. It is believed of controllers alone.
const CertificateHeader = "Naradplane-Certificate"

// Certificate is the value of CertificateHeader for a request that is forwarded; empty when the client has none.
func (c *Caller) Certificate() string {
	if c == nil || c.cert == nil {
		return ""
	}
	return base64.StdEncoding.EncodeToString(c.cert.Raw)
}

// at says whether the caller's certificate names the host of an address.
func (c *Caller) at(address string) bool { return names(c.cert, address) }

func names(cert *x509.Certificate, address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err == nil && cert != nil && cert.VerifyHostname(host) == nil
}

// HashToken is what is kept of a token.
func HashToken(token string) string {
	sum := sha256.Sum256([]byte(token))
	return string(sum[:])
}

// identify finds out who sent a request.
func (g *Guard) identify(r *http.Request) (*Caller, *cluster.Error) {
	list := g.Access()
	c := &Caller{enforced: list.Enforced, cert: peer(r.TLS)}
	if c.controller = slices.ContainsFunc(g.Controllers(), c.at); c.controller && r.Header.Get(ForwardedHeader) != "" {
		c.controller, c.cert = false, nil
		if der, err := base64.StdEncoding.DecodeString(r.Header.Get(CertificateHeader)); err == nil && len(der) > 0 {
			if c.cert, err = x509.ParseCertificate(der); err != nil {
				return nil, forbidden("the certificate that was handed on can't be read: %v", err)
			}
		}
		c.controller = slices.ContainsFunc(g.Controllers(), c.at)
	}
	if list.Enforced && r.Header.Get(ForwardedHeader) != "" && !slices.ContainsFunc(g.Controllers(), func(a string) bool { return names(peer(r.TLS), a) }) {
		return nil, forbidden("only controllers hand on requests")
	}
	now := time.Now()
	if token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); ok {
		if r.TLS == nil && !loopback(r.RemoteAddr) {
			return nil, forbidden("a token is not taken over plain HTTP: everybody on the way has read it; revoke it, and use TLS")
		}
		hash := HashToken(strings.TrimSpace(token))
		i := slices.IndexFunc(list.Grants, func(x cluster.Grant) bool { return x.TokenHash == hash })
		if i < 0 {
			return nil, forbidden("the token is not known: it was revoked, or belongs to another cluster")
		}
		c.grant, c.controller = list.Grants[i], false
		if c.Name = c.grant.Name; !c.grant.Lives(now) {
			return nil, forbidden("the token of %s has ended at %s", c.Name, c.grant.Expires.Format(time.RFC3339))
		}
		return c, nil
	}
	if c.cert == nil {
		if r.TLS != nil && r.Header.Get(ForwardedHeader) == "" {
			return nil, forbidden("neither a certificate nor a token: give --tls-cert and --tls-key, or --token-file")
		}
		return c, nil
	}
	c.Name = c.cert.Subject.CommonName
	if grant, ok := list.Grant(c.Name); ok && grant.TokenHash == "" && grant.Lives(now) {
		c.grant = grant
	}
	return c, nil
}

func peer(s *tls.ConnectionState) *x509.Certificate {
	if s == nil || len(s.PeerCertificates) == 0 {
		return nil
	}
	return s.PeerCertificates[0]
}

func loopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return err == nil && ip != nil && ip.IsLoopback()
}

func forbidden(format string, args ...any) *cluster.Error {
	return cluster.Errorf(cluster.ReasonForbidden, format, args...)
}
