package harness

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Etcd is an etcd cluster on loopback. Each member is a process that can be killed, paused and restarted.
type Etcd struct {
	Members []*Process
	// Endpoints are the members' URLs for clients.
	Endpoints []string
	// Certificates are the paths of the members' self-signed certificates, with AutoTLS.
	Certificates []string
	health       *http.Client
}

// AutoTLS is the argument that makes each member serve TLS with a self-signed certificate.
const AutoTLS = "--auto-tls"

// BuildEtcd builds the server from the module test/bench/rivals if necessary, and returns its path. CLUSTER_TEST_ETCD
// names a server to use instead.
func BuildEtcd() (string, error) {
	if binary := os.Getenv("CLUSTER_TEST_ETCD"); binary != "" {
		return binary, nil
	}
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("locate the module: %w", err)
	}
	root := filepath.Dir(strings.TrimSpace(string(goMod)))
	bin := filepath.Join(root, "bin", "etcd")
	if err := os.MkdirAll(filepath.Dir(bin), 0o755); err != nil {
		return "", err
	}
	// Tests of several packages may build it concurrently.
	lock, err := os.Create(bin + ".lock")
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}
	cmd := exec.Command("go", "build", "-o", bin, "go.etcd.io/etcd/server/v3")
	cmd.Dir, cmd.Env = filepath.Join(root, "test", "bench", "rivals"), append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build etcd: %w\n%s", err, out)
	}
	return bin, nil
}

// StartEtcd runs n members in dir, and waits until all of them have a leader. args are added to every command line.
func StartEtcd(ctx context.Context, binary, dir string, n int, args ...string) (*Etcd, error) {
	// Health checks do not need to verify the server's certificate.
	c := &Etcd{health: &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}}}
	scheme := "http://"
	if slices.Contains(args, AutoTLS) {
		scheme = "https://"
	}
	var initial, peers []string
	for i := range n {
		client, name := FreeAddress(), fmt.Sprintf("etcd-%d", i+1)
		c.Members = append(c.Members,
			&Process{Name: name, Address: client, Binary: binary, LogPath: filepath.Join(dir, name+".log")})
		c.Endpoints, peers = append(c.Endpoints, scheme+client), append(peers, "http://"+FreeAddress())
		c.Certificates = append(c.Certificates, filepath.Join(dir, name, "fixtures", "client", "cert.pem"))
		initial = append(initial, name+"="+peers[i])
	}
	for i, m := range c.Members {
		m.DataDir = filepath.Join(dir, m.Name)
		m.Args = append([]string{
			"--name", m.Name, "--data-dir", m.DataDir, "--listen-client-urls", c.Endpoints[i],
			"--advertise-client-urls", c.Endpoints[i],
			"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i],
			"--initial-cluster", strings.Join(initial, ","), "--log-level", "error",
		}, args...)
		if err := m.Start(); err != nil {
			return nil, errors.Join(err, c.Stop())
		}
	}
	if err := c.WaitHealthy(ctx); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

// WaitHealthy waits until the members are healthy, which requires a leader.
func (c *Etcd) WaitHealthy(ctx context.Context) error {
	for i, m := range c.Members {
		if err := m.waitFor(ctx, c.health, c.Endpoints[i]+"/health?exclude=NOSPACE"); err != nil {
			return err
		}
	}
	return nil
}

// Backup copies the members' data directories. It restarts the cluster to get a consistent copy.
func (c *Etcd) Backup(ctx context.Context) error {
	return c.whileStopped(ctx, func(dir string) error {
		return exec.CommandContext(ctx, "cp", "-a", "--sparse=always", dir, dir+".backup").Run()
	})
}

// RollBack restarts the cluster from the copy that Backup made.
func (c *Etcd) RollBack(ctx context.Context) error {
	return c.whileStopped(ctx, func(dir string) error {
		return errors.Join(os.RemoveAll(dir), os.Rename(dir+".backup", dir))
	})
}

func (c *Etcd) whileStopped(ctx context.Context, change func(dataDir string) error) error {
	if err := c.Stop(); err != nil {
		return err
	}
	for _, m := range c.Members {
		if err := errors.Join(change(m.DataDir), m.Start()); err != nil {
			return err
		}
	}
	return c.WaitHealthy(ctx)
}

// Stop ends all members at once.
func (c *Etcd) Stop() error {
	var errs []error
	for _, m := range c.Members {
		errs = append(errs, m.Kill())
	}
	return errors.Join(errs...)
}
