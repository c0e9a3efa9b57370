package access

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const (
	// ForwardedHeader marks a request that a controller forwards to the leader.
	ForwardedHeader = "Naradplane-Forwarded"
	// CertificateHeader carries the client's certificate in a forwarded request.
	CertificateHeader = "Naradplane-Certificate"
	// ForwarderRefusedHeader marks a refusal that applies to the forwarding controller and not to its client.
	ForwarderRefusedHeader = "Naradplane-Forwarder-Refused"
)

var errNotForwarder = forbidden("only controllers may forward requests")

// credentials hold the proof of identity that came with a request, and do not change during a call.
type credentials struct {
	cert      *x509.Certificate // the original client's certificate, even if forwarded; nil with a token
	tokenHash string
	forwarded bool // a controller forwarded the request
}

// Caller is the sender of a request, with its permissions at the time of the check.
type Caller struct {
	// Name is the certificate's common name or the token's name. It is empty for an anonymous caller.
	Name string

	credentials
	guard      *Guard
	route      route
	list       cluster.Access
	grant      cluster.Grant
	controller bool
	// topic is the topic access that the handler requested, saved for rechecks while the call is open.
	topic atomic.Pointer[topicAccess]
	// watch is the access that a watch of routes requested, saved for rechecks. purpose is the call that the watch
	// serves, if known.
	watch   atomic.Pointer[watchAccess]
	purpose route
}

func (c *Caller) anonymous() bool { return c.cert == nil && c.tokenHash == "" }

type callerKey struct{}

// CallerOf returns the sender of the request that ctx belongs to, or nil if there is no guard.
func CallerOf(ctx context.Context) *Caller {
	c, _ := ctx.Value(callerKey{}).(*Caller)
	return c
}

// IsAdmin reports whether the caller has full access when access control is enforced.
func (c *Caller) IsAdmin() bool {
	return c != nil && (c.controller || c.grant.Role == cluster.RoleAdmin)
}

// Role returns the role that applies to the caller. Without access control, every caller has full access.
func (c *Caller) Role() cluster.Role {
	if c == nil || c.unrestricted() {
		return cluster.RoleAdmin
	}
	if c.seesCluster() {
		return max(c.grant.Role, cluster.RoleViewer)
	}
	return c.grant.Role
}

// SpeaksForControllers reports whether the caller may tell an agent where the controllers are.
func (c *Caller) SpeaksForControllers() bool {
	return c != nil && (c.controller || !c.list.Enforced && c.guard.available() == nil)
}

// Forwarded reports whether an authenticated controller forwarded the request.
func (c *Caller) Forwarded() bool { return c != nil && c.forwarded }

// Certificate returns the value of CertificateHeader. It is empty if the client has no certificate.
func (c *Caller) Certificate() string {
	if c == nil || c.cert == nil {
		return ""
	}
	return base64.StdEncoding.EncodeToString(c.cert.Raw)
}

// HashToken returns the stored form of a token.
func HashToken(token string) string {
	sum := sha256.Sum256([]byte(token))
	return string(sum[:])
}

// authenticate extracts the credentials of a request.
func (g *Guard) authenticate(r *http.Request, list cluster.Access) (credentials, error) {
	var c credentials
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		c.cert = r.TLS.PeerCertificates[0]
	}
	if r.Header.Get(ForwardedHeader) != "" {
		c.forwarded = g.isController(c.cert, list)
		if !c.forwarded && list.Enforced {
			return c, errNotForwarder
		}
	}
	scheme, token, given := strings.Cut(r.Header.Get("Authorization"), " ")
	if given && strings.EqualFold(scheme, "Bearer") {
		if r.TLS == nil && !loopback(r.RemoteAddr) {
			return c, forbidden("the token was sent over plain HTTP and may have been exposed: revoke it and use TLS")
		}
		c.cert, c.tokenHash = nil, HashToken(strings.TrimSpace(token))
		return c, nil
	}
	if c.forwarded {
		var err error
		if c.cert, err = decodeCertificate(r.Header.Get(CertificateHeader)); err != nil {
			return c, forbidden("cannot parse the forwarded certificate: %v", err)
		}
		return c, nil
	}
	if r.TLS != nil && c.cert == nil {
		return c,
			forbidden("a client certificate or a token is required: set --tls-cert and --tls-key, or --token-file")
	}
	return c, nil
}

func decodeCertificate(header string) (*x509.Certificate, error) {
	der, err := base64.StdEncoding.DecodeString(header)
	if err != nil || len(der) == 0 {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// identify looks credentials up in an access list.
func (g *Guard) identify(creds credentials, list cluster.Access) (*Caller, error) {
	c := &Caller{credentials: creds, guard: g, list: list}
	switch {
	case creds.tokenHash != "":
		i := slices.IndexFunc(list.Grants, func(x cluster.Grant) bool { return x.TokenHash == creds.tokenHash })
		if i < 0 {
			return nil, forbidden("unknown token: it was revoked or replaced, or belongs to another cluster")
		}
		c.Name, c.grant = list.Grants[i].Name, list.Grants[i]
		if !c.grant.Lives(time.Now()) {
			return nil, forbidden("the token of %s expired at %s", c.Name, c.grant.Expires.Format(time.RFC3339))
		}
	case creds.cert != nil:
		c.Name = creds.cert.Subject.CommonName
		c.controller = g.isController(creds.cert, list)
		if grant, ok := list.Grant(c.Name); ok && grant.TokenHash == "" && grant.Lives(time.Now()) {
			c.grant = grant
		}
	}
	return c, nil
}

func loopback(address string) bool { return net.ParseIP(hostOf(address)).IsLoopback() }

func forbidden(format string, args ...any) *cluster.Error {
	return cluster.Errorf(cluster.ReasonForbidden, format, args...)
}
