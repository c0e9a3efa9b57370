package setup

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/rpc/pki"
)

// During a rotation, the workstation's ca.crt holds the new CA, which issues certificates, and then the old ones. The
// hosts get a copy of that file. See plan.Rotation.

// sameKey returns a predicate that matches certificates with the public key of a. A renewed CA has a new certificate,
// but the same key.
func sameKey(a *x509.Certificate) func(*x509.Certificate) bool {
	return func(b *x509.Certificate) bool {
		return bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
	}
}

// authorities returns the certificates in ca.crt.
func (w *workstation) authorities() []*x509.Certificate {
	text, _ := w.certificate("ca")
	return certificates([]byte(text))
}

// knows reports whether a host trusts one of the workstation's CAs.
func (w *workstation) knows(h *host) bool { return overlap(w.authorities(), h.authorities) }

func overlap(a, b []*x509.Certificate) bool {
	return slices.ContainsFunc(a, func(ca *x509.Certificate) bool { return slices.ContainsFunc(b, sameKey(ca)) })
}

// needsNewCA reports whether a run must create the new CA of a rotation.
func (r *run) needsNewCA() bool {
	return r.Rotation == plan.StartRotation && (!r.local.hasKey() || len(r.local.authorities()) < 2)
}

// judgeCertificates sets the facts that relate the hosts to the workstation's CA.
func (r *run) judgeCertificates() {
	text, issuer := r.local.certificate("ca")
	r.input.CA = text
	for _, h := range r.hosts {
		h.Trust = r.local.trust(h)
		// A workstation without any CA takes over the cluster of the first host.
		unused := issuer == nil && len(r.local.saved.Addr) == 0 && overlap(r.hosts[0].authorities, h.authorities)
		if r.needsNewCA() && (r.local.knows(h) || unused) {
			h.Trust, h.LacksIssuer, h.Certificate.Foreign = plan.OwnCA, true, true
		} else if h.Trust == plan.OwnCA {
			h.LacksIssuer = !slices.ContainsFunc(h.authorities, sameKey(issuer))
			h.Certificate.Foreign = len(h.chain) > 0 && !slices.ContainsFunc(h.chain, signedBy(issuer))
		}
	}
}

func signedBy(ca *x509.Certificate) func(*x509.Certificate) bool {
	return func(c *x509.Certificate) bool { return c.CheckSignatureFrom(ca) == nil }
}

// addCA creates a new CA, and writes ca.crt with that CA followed by the CAs that the hosts trust. ca.key is written
// last, so an interrupted run leaves no key, and the next run starts over.
func (w *workstation) addCA(hosts []*host) error {
	staging := w.path("new-ca")
	if err := os.RemoveAll(staging); err != nil {
		return err
	}
	defer os.RemoveAll(staging)
	ca, err := pki.Init(staging, caValidity)
	if err != nil {
		return err
	}
	key, err := os.ReadFile(ca.KeyFile)
	if err != nil {
		return err
	}
	bundle := []*x509.Certificate{ca.Cert}
	for _, h := range hosts {
		for _, old := range h.authorities {
			if !slices.ContainsFunc(bundle, old.Equal) {
				bundle = append(bundle, old)
			}
		}
	}
	if err := w.setKeyAside(); err != nil {
		return err
	}
	if err := w.writeAuthorities(bundle); err != nil {
		return err
	}
	return atomicfile.Create(w.path("ca.key"), key, 0o600)
}

// setKeyAside renames an existing ca.key. The old key is retained, because certificates signed by the key may still be
// in use.
func (w *workstation) setKeyAside() error {
	err := os.Rename(w.path("ca.key"), w.path(fmt.Sprintf("ca.key.%d", time.Now().UnixNano())))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (w *workstation) writeAuthorities(bundle []*x509.Certificate) error {
	var text []byte
	for _, ca := range bundle {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw})...)
	}
	return atomicfile.Replace(w.path("ca.crt"), text, 0o644)
}

// dropOldCAs removes the old CAs from the workstation's ca.crt at the end of a rotation, once all hosts have
// certificates of the new CA. It reports whether the file has changed and must be copied to the hosts.
func (r *run) dropOldCAs() (bool, error) {
	all := r.local.authorities()
	if r.Rotation != plan.FinishRotation || len(all) < 2 {
		return false, nil
	}
	cmdline.Fprintln(r.Out, "drop the old CA from", r.local.path("ca.crt"))
	if r.changed = true; r.DryRun {
		cmdline.Fprintln(r.Out, "copy that file to the hosts, and restart their daemons")
		return false, nil
	}
	return true, r.local.writeAuthorities(all[:1])
}

// reissueAdmin replaces the admin's certificate if an old CA issued it. The daemons must already trust the new CA.
func (w *workstation) reissueAdmin() error {
	_, ca := w.certificate("ca")
	_, admin := w.certificate(adminName)
	if w.saved.Cert != w.path(adminName+".crt") || admin != nil && signedBy(ca)(admin) {
		return nil
	}
	_, err := w.issue(adminName, nil)
	return err
}
