package cluster

import "time"

// How long before their expiry a certificate and its issuer are reported. The shipped alerts use the same times.
const (
	CertificateNotice = 14 * 24 * time.Hour
	IssuerNotice      = 30 * 24 * time.Hour
)

// Expiry holds the expiry times of a certificate and its issuers. The zero value means unknown.
type Expiry struct {
	// Name is the certificate's common name.
	Name        string
	Certificate time.Time
	// Issuer is the certificate in the chain above it that expires first.
	Issuer Issuer
}

// Issuer is a root or an intermediate CA.
type Issuer struct {
	Name         string    `json:"name"`
	Expires      time.Time `json:"expires"`
	Intermediate bool      `json:"intermediate,omitempty"`
}

// Due reports whether the certificate and the issuer each expire within their notice period. A certificate that lasts
// as long as the issuer is not due, because a renewal could not extend the validity.
func (e Expiry) Due(now time.Time) (certificate, issuer bool) {
	due := func(t time.Time, notice time.Duration) bool { return !t.IsZero() && t.Sub(now) <= notice }
	issuer = due(e.Issuer.Expires, IssuerNotice)
	return due(e.Certificate, CertificateNotice) && (!issuer || e.Certificate.Before(e.Issuer.Expires)), issuer
}

// String returns text such as `the CA "example"`.
func (i Issuer) String() string {
	if i.Intermediate {
		return `the intermediate CA "` + i.Name + `"`
	}
	return `the CA "` + i.Name + `"`
}
