package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/goleak"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcd"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

var buildEtcd = sync.OnceValues(harness.BuildEtcd)

// etcdBinary returns the etcd server, which is built on first use.
func etcdBinary(t testing.TB) string {
	t.Helper()
	need.Slow(t)
	binary, err := buildEtcd()
	must.OK(t, err)
	return binary
}

var shared struct {
	once sync.Once
	dir  string
	etcd *harness.Etcd
	err  error
}

// sharedEtcd returns the cluster for tests that do not disrupt it. Each test uses its own prefix.
func sharedEtcd(t testing.TB) *harness.Etcd {
	t.Helper()
	binary := etcdBinary(t)
	shared.once.Do(func() {
		ctx, cancel := context.WithTimeout(context.Background(), consensustest.Patience)
		defer cancel()
		if shared.dir, shared.err = os.MkdirTemp("", "etcd-test-"); shared.err == nil {
			shared.etcd, shared.err = harness.StartEtcd(ctx, binary, shared.dir, 3)
		}
	})
	must.OK(t, shared.err)
	return shared.etcd
}

func TestMain(m *testing.M) {
	code := m.Run()
	if err := goleak.Find(goleak.IgnoreAnyFunction("os/exec.(*Cmd).Wait")); code == 0 && err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	if shared.etcd != nil {
		shared.etcd.Stop()
	}
	_ = os.RemoveAll(shared.dir)
	os.Exit(code)
}

// clock can jump ahead, as a host's clock does after a suspend.
type clock struct{ ahead atomic.Int64 }

func (c *clock) now() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

// host is where one controller runs.
type host struct {
	clock   clock
	cfg     etcd.Config
	disk    *consensustest.Disk
	machine *consensustest.Machine
	backend *etcd.Backend
}

type cluster struct {
	dir       string
	t         testing.TB
	log       *zap.Logger
	net       *consensustest.Network
	prefix    string
	endpoints []string
	client    *clientv3.Client
	edit      func(*etcd.Config)
	snapshots uint64
	hosts     []*host
}

var clusters atomic.Int64

func newCluster(t testing.TB, on *harness.Etcd, n int, compactEvery uint64) *cluster {
	return newClusterWith(t, on, n, compactEvery, client(t, on), func(*etcd.Config) {})
}

// newClusterWith starts a cluster whose configuration is adjusted by edit. cli gives the test direct access to etcd.
func newClusterWith(
	t testing.TB, on *harness.Etcd, n int, compactEvery uint64, cli *clientv3.Client, edit func(*etcd.Config),
) *cluster {
	c := &cluster{t: t, net: consensustest.NewNetwork(), client: cli, edit: edit, endpoints: on.Endpoints,
		snapshots: compactEvery, prefix: fmt.Sprintf("/test/%d/%s", clusters.Add(1), t.Name())}
	c.log = zaptest.NewLogger(t, zaptest.Level(zap.InfoLevel))
	// Cleanups run in reverse order. The first TempDir call registers the removal, which must follow the stop.
	c.dir = t.TempDir()
	t.Cleanup(func() {
		for _, h := range c.hosts {
			if h.backend == nil {
				continue
			}
			if err := h.backend.Stop(); err != nil {
				t.Errorf("stop: %v", err)
			}
		}
	})
	for range n {
		c.Join()
	}
	return c
}

func (c *cluster) start(i int) error {
	h := c.hosts[i]
	h.machine = consensustest.Open(h.disk)
	node, err := etcd.New(h.cfg, c.log.Named(h.cfg.Name))
	if err != nil {
		return err
	}
	node.SetClock(h.clock.now)
	b, err := node.Start(consensustest.Context(c.t), h.machine)
	if err != nil {
		return errors.Join(err, node.Close())
	}
	h.backend = b
	return nil
}

func (c *cluster) Len() int                             { return len(c.hosts) }
func (c *cluster) Backend(i int) consensus.Backend      { return c.hosts[i].backend }
func (c *cluster) Machine(i int) *consensustest.Machine { return c.hosts[i].machine }

// Isolate disconnects a controller from etcd. Before reconnecting it compacts etcd's history, so that the controller
// cannot rely on missed watch events.
func (c *cluster) Isolate(i int, cut bool) {
	c.t.Helper()
	if !cut {
		c.compact()
	}
	c.net.Cut(c.hosts[i].cfg.Name, cut)
}

func (c *cluster) compact() {
	c.t.Helper()
	ctx := consensustest.Context(c.t)
	now, err := c.client.Get(ctx, "x")
	if err == nil {
		_, err = c.client.Compact(ctx, now.Header.Revision, clientv3.WithCompactPhysical())
	}
	if err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
		c.t.Fatal(err)
	}
}

func (c *cluster) Restart(i int) {
	c.t.Helper()
	if err := c.hosts[i].backend.Stop(); err != nil {
		c.t.Fatalf("stop: %v", err)
	}
	if err := c.start(i); err != nil {
		c.t.Fatalf("start: %v", err)
	}
}

func (c *cluster) Crash(i int) {
	c.t.Helper()
	c.hosts[i].machine.Abandon()
	c.Restart(i)
}

func (c *cluster) Join() int {
	c.t.Helper()
	i := len(c.hosts)
	h := &host{disk: &consensustest.Disk{}}
	h.cfg = etcd.Config{
		Name: fmt.Sprintf("c%d", i+1), AdvertiseAddress: fmt.Sprintf("host-%d:1", i+1),
		DataDir:   filepath.Join(c.dir, fmt.Sprint(i)),
		Endpoints: c.endpoints, Prefix: c.prefix, SnapshotEntries: c.snapshots,
		Dial: func(ctx context.Context, to string) (net.Conn, error) { return c.net.Dial(ctx, h.cfg.Name, to) },
	}
	c.edit(&h.cfg)
	c.hosts = append(c.hosts, h)
	if err := c.start(i); err != nil {
		c.t.Fatalf("start: %v", err)
	}
	return i
}

// client returns an etcd client with which a test can bypass the controllers.
func client(t testing.TB, on *harness.Etcd) *clientv3.Client {
	t.Helper()
	cli, err := clientv3.New(clientv3.Config{
		Endpoints: on.Endpoints, DialTimeout: 5 * time.Second, Logger: zap.NewNop(),
	})
	must.OK(t, err)
	t.Cleanup(func() { _ = cli.Close() })
	return cli
}

func TestConformance(t *testing.T) {
	need.Slow(t)
	consensustest.Run(t, func(t *testing.T, n int, compactEvery uint64) consensustest.Cluster {
		return newCluster(t, sharedEtcd(t), n, compactEvery)
	})
}
