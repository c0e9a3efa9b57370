package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"unicode"

	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
)

// userHeader carries Options.User to the controllers.
const userHeader = "Naradplane-User"

// credentialTransport adds the user name and token to each request. It marks failures that the credentials or the TLS
// settings cause as a failover.RejectedError.
type credentialTransport struct {
	user, token string
	*http.Transport
}

func newCredentialTransport(o Options, next *http.Transport) (credentialTransport, error) {
	t := credentialTransport{
		strings.TrimSpace(o.User), strings.TrimSpace(strings.TrimPrefix(o.Token, "\ufeff")), next,
	}
	foreign := func(r rune) bool { return r <= ' ' || r > '~' }
	switch {
	case o.Token != "" && t.token == "", strings.ContainsFunc(t.token, foreign):
		return t, errors.New("client: Token must be exactly one token, as \"cluster access grant --token\" prints it")
	case strings.ContainsFunc(t.user, func(r rune) bool { return r != '\t' && unicode.IsControl(r) }):
		return t, fmt.Errorf("client: User %q contains a control character", t.user)
	}
	return t, nil
}

// RoundTrip implements http.RoundTripper. The embedded transport's idle connections stay closable.
func (t credentialTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	plain := r.URL.Scheme != "https"
	if t.user != "" {
		r = r.Clone(r.Context())
		r.Header.Set(userHeader, t.user)
	}
	if t.token != "" {
		if host := r.URL.Hostname(); plain && host != "localhost" && !net.ParseIP(host).IsLoopback() {
			return nil, rejected("refusing to send a token to a remote host over plain HTTP: use TLS")
		}
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+t.token)
	}
	res, err := t.Transport.RoundTrip(r)
	if err != nil {
		return nil, markHandshakeError(err)
	}
	// A daemon's TLS listener answers plain HTTP with a bare HTTP/1.0 status line.
	if plain && res.StatusCode == http.StatusBadRequest && !res.ProtoAtLeast(1, 1) && len(res.Header) == 0 {
		_ = res.Body.Close() // nothing was read
		return nil, rejected("sent an HTTP request to an HTTPS server, which needs TLS")
	}
	return res, nil
}

// markHandshakeError returns a rejection if err shows that the two sides cannot agree on TLS, and otherwise err.
func markHandshakeError(err error) error {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return rejected("%w", err)
	}
	// A damaged record of an established connection is also a RecordHeaderError, but has no Conn.
	if e, ok := errors.AsType[tls.RecordHeaderError](err); ok && e.Conn != nil {
		return rejected("the server answers without TLS: %w", err)
	}
	// Package tls does not export the alerts that it receives. Those about certificates occur only in a handshake.
	if e, ok := errors.AsType[*net.OpError](err); ok && e.Op == "remote error" &&
		strings.Contains(e.Err.Error(), "certificate") {
		return rejected("the server refuses the client's certificate or token: %w", e.Err)
	}
	return err
}

// rejected formats a failover.RejectedError and wraps it in a dial error, which tells the caller that the request was
// not applied.
func rejected(format string, args ...any) error {
	return &net.OpError{Op: "dial", Net: "tcp", Err: &failover.RejectedError{Err: fmt.Errorf(format, args...)}}
}
