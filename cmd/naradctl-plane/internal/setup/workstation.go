package setup

import (
	"cmp"
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/contexts"
	"github.com/naradctl/naradctl-plane/internal/rpc/pki"
)

const (
	// adminName is the workstation's user. No node can have this name.
	adminName           = cluster.SetupAdmin
	caValidity          = 3650 * 24 * time.Hour
	certificateValidity = 365 * 24 * time.Hour
)

// workstation is a cluster's context and CA on this machine.
type workstation struct {
	store contexts.Store
	name  string
	// saved has no addresses if the context does not exist.
	saved contexts.Context
	// dir holds the CA and the certificates, as "naradctl-plane tls" writes them.
	dir string
}

func clustersDir() (string, error) {
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "naradctl-plane", "clusters"), err
}

func openWorkstation(store contexts.Store, name string) (*workstation, error) {
	saved, err := store.Load(name)
	if err != nil && !errors.Is(err, contexts.ErrNotFound) {
		return nil, err
	}
	parent, err := clustersDir()
	w := &workstation{store: store, name: name, saved: saved, dir: filepath.Join(parent, name)}
	if saved.CA != "" && !w.hasKey() {
		w.dir = filepath.Dir(saved.CA) // a cluster that was installed by hand
	}
	return w, err
}

// findWorkstation selects the named context, or else the one whose CA the hosts have, or else the default one.
func findWorkstation(name string, hosts []*host) (*workstation, error) {
	store, err := contexts.Open()
	if err != nil {
		return nil, err
	}
	if name != "" {
		return openWorkstation(store, name)
	}
	current, err := store.Current()
	if err != nil {
		return nil, err
	}
	if current == contexts.None {
		current = "default"
	}
	// Unreadable entries cannot match, and the plan then refuses hosts whose CA is unknown.
	names, _ := store.Names()
	parent, _ := clustersDir()
	entries, _ := os.ReadDir(parent)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	var keyless *workstation
	for _, name := range append([]string{current}, names...) {
		if w, err := openWorkstation(store, name); err == nil && slices.ContainsFunc(hosts, w.knows) {
			if w.hasKey() {
				return w, nil
			}
			keyless = cmp.Or(keyless, w)
		}
	}
	if keyless != nil {
		return keyless, nil
	}
	return openWorkstation(store, current)
}

func (w *workstation) path(file string) string { return filepath.Join(w.dir, file) }

func (w *workstation) hasKey() bool {
	_, err := os.Stat(w.path("ca.key"))
	return err == nil
}

// certificate returns the text and the first certificate of NAME.crt, or nil if there is none.
func (w *workstation) certificate(name string) (string, *x509.Certificate) {
	text, _ := os.ReadFile(w.path(name + ".crt")) // issuing reports why it is unreadable
	return string(text), cmp.Or(certificates(text)...)
}

func (w *workstation) trust(h *host) plan.Trust {
	switch _, exists := h.Files[plan.CAFile]; {
	case !exists:
		return plan.NoCA
	case w.hasKey() && w.knows(h):
		return plan.OwnCA
	}
	return plan.ForeignCA
}

// due lists the certificates on this machine that are missing or must be renewed.
func (w *workstation) due() (names []string) {
	for _, name := range []string{"ca", adminName} {
		_, cert := w.certificate(name)
		used := name == "ca" || len(w.saved.Addr) == 0 || w.saved.Cert == w.path(adminName+".crt")
		if used && (cert == nil || time.Until(cert.NotAfter) <= plan.RenewBefore) {
			names = append(names, name)
		}
	}
	return names
}

// renew creates or renews the CA or the admin's certificate.
func (w *workstation) renew(name string) (err error) {
	_, cert := w.certificate(name)
	switch {
	case name == "ca" && cert != nil:
		_, err = pki.RenewCA(w.dir, caValidity)
	case name == "ca":
		// An interrupted run may have left a key without its certificate.
		if err = w.setKeyAside(); err == nil {
			_, err = pki.Init(w.dir, caValidity)
		}
	case cert != nil:
		_, err = pki.Renew(w.dir, name, certificateValidity)
	default:
		_, err = w.issue(name, nil)
	}
	return err
}

// issue creates a certificate with a new key, replacing any earlier pair of that name.
func (w *workstation) issue(name string, hosts []string) (*pki.Pair, error) {
	if name == "ca" {
		name = "ca@host"
	}
	for _, file := range []string{name + ".crt", name + ".key"} {
		if err := os.Remove(w.path(file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return pki.Issue(w.dir, name, hosts, certificateValidity)
}

// save sets the context's addresses. A new context gets the admin's credentials.
func (w *workstation) save(addresses []string) error {
	if len(w.saved.Addr) == 0 {
		w.saved = contexts.Context{
			CA: w.path("ca.crt"), Cert: w.path(adminName + ".crt"), Key: w.path(adminName + ".key"),
		}
	}
	w.saved.Addr = addresses
	_, err := w.store.Save(w.name, w.saved)
	return err
}

// makeDefault selects the context if there is no default yet, or if forced.
func (w *workstation) makeDefault(force bool) error {
	if current, err := w.store.Current(); err != nil || current != contexts.None && !force {
		return err
	}
	return w.store.Use(w.name)
}
