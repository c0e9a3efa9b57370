package harness

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/internal/contexts"
)

// adminName is the user that the harness acts as in a secured cluster.
const adminName = "admin"

const contextVariable = "NARADPLANE_CONTEXT"

// init keeps the commands of tests away from a real cluster in the developer's default context.
func init() {
	_ = os.Unsetenv(contextVariable)
	if store, err := contexts.Open(); err == nil {
		if name, _ := store.Current(); name != contexts.None {
			_ = os.Setenv(contextVariable, contexts.None)
		}
	}
}

// hostsGiven counts the loopback hosts that FreeHostAddress has used.
var hostsGiven atomic.Uint32

// FreeHostAddress is FreeAddress on a new loopback IP address, which access control sees as a separate host.
func FreeHostAddress() string {
	n := hostsGiven.Add(1)
	return freeAddressOn(fmt.Sprintf("127.77.%d.%d", n/250, n%250+1))
}

// Get requests a path from a daemon.
func (d *Dialer) Get(ctx context.Context, address, path string) (*http.Response, error) {
	w := d.wire()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, w.scheme+"://"+address+path, nil)
	if err != nil {
		return nil, err
	}
	return w.brief.Do(req)
}

// TLSDir holds cert.pem, key.pem and ca.pem of a daemon in a secured cluster.
func (c *Cluster) TLSDir(name string) string { return filepath.Join(c.Dir, "tls", name) }

// issue writes the credentials of a daemon at ips, or of a user if there are none.
func (c *Cluster) issue(name string, ips ...net.IP) (*tls.Config, error) {
	dir := c.TLSDir(name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	cert, err := c.ca.Issue(dir, name, func(t *x509.Certificate) { t.IPAddresses = ips })
	if err != nil {
		return nil, err
	}
	pool, err := Trust(dir, c.ca)
	return &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: pool, Certificates: []tls.Certificate{cert}}, err
}

// createCA creates the CA of a secured cluster and switches its Dialer to the admin's certificate.
func (c *Cluster) createCA() (err error) {
	if !c.Secured {
		return nil
	}
	if c.ca, err = NewAuthority("harness"); err != nil {
		return err
	}
	admin, err := c.issue(adminName)
	if err == nil {
		c.secured.Store(newWire("https", admin, TLSArgs(c.TLSDir(adminName))...))
	}
	return err
}

// Certify gives a daemon of a secured cluster a certificate for its current address.
func (c *Cluster) Certify(p *Process) error {
	if !c.Secured {
		return nil
	}
	_, err := c.issue(p.Name, net.ParseIP(p.host()))
	return err
}

func (p *Process) host() string {
	host, _, _ := net.SplitHostPort(p.Address)
	return host
}

func (c *Cluster) tlsArgs(p *Process) []string {
	if !c.Secured {
		return nil
	}
	return TLSArgs(c.TLSDir(p.Name))
}

// access runs a "cluster access" command in a secured cluster until it succeeds.
func (c *Cluster) access(ctx context.Context, args ...string) error {
	if !c.Secured {
		return nil
	}
	return Poll(ctx, "cluster access "+strings.Join(args, " "), func() error {
		_, err := c.CLI(ctx, append([]string{"cluster", "access"}, args...)...)
		return err
	})
}

func (c *Cluster) enforceAccess(ctx context.Context) error {
	if err := c.access(ctx, "grant", adminName, "--role", "admin"); err != nil {
		return err
	}
	return c.access(ctx, "enforce", "on")
}

// Admit lets a daemon join a secured cluster from its current address. AddAgent and AddController call it.
func (c *Cluster) Admit(ctx context.Context, p *Process) error {
	return c.access(ctx, "admit", p.Name, "--host", p.host(), fmt.Sprintf("--controller=%t", p.Args[0] == "controller"))
}
