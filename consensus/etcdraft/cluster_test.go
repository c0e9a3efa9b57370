package etcdraft_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/goleak"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestMain(m *testing.M) {
	wal.SegmentSizeBytes = 64 << 10
	goleak.VerifyTestMain(m)
}

// host runs one member. Its address, directory and disk survive restarts.
type host struct {
	name    string
	dir     string
	address string
	server  *http.Server
	rt      *http.Transport
	disk    *consensustest.Disk
	machine *consensustest.Machine
	backend *etcdraft.Backend

	mu      sync.Mutex
	handler http.Handler
}

func (h *host) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.mu.Lock()
	handler := h.handler
	h.mu.Unlock()
	if handler == nil {
		http.Error(w, "nobody here", http.StatusBadGateway)
		return
	}
	handler.ServeHTTP(w, r)
}

func (h *host) serve(handler http.Handler) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.handler = handler
}

type cluster struct {
	t            testing.TB
	net          *consensustest.Network
	compactEvery uint64
	log          *zap.Logger
	hosts        []*host
	made         int
	peers        []etcdraft.Peer
	recorded     map[consensus.ID]string // where members moved to
}

func newRawCluster(t testing.TB, n int, compactEvery uint64) *cluster {
	level := zap.WarnLevel
	if testing.Verbose() {
		level = zap.InfoLevel
	}
	c := &cluster{t: t, net: consensustest.NewNetwork(), compactEvery: compactEvery}
	c.log = zaptest.NewLogger(t, zaptest.Level(level))
	if _, ok := t.(*testing.B); ok {
		c.log = zap.NewNop()
	}
	for range n {
		c.addHost()
	}
	for _, h := range c.hosts {
		c.peers = append(c.peers, etcdraft.Peer{Name: h.name, Address: h.address})
	}
	t.Cleanup(c.close)
	return c
}

// running starts a cluster that never compacts its logs.
func running(t *testing.T, n int) *cluster {
	t.Helper()
	c := newRawCluster(t, n, 1<<30)
	c.startAll()
	return c
}

// refused fails the test unless err matches want and its message contains all the words.
func refused(t *testing.T, what string, err, want error, words ...string) {
	t.Helper()
	if !errors.Is(err, want) || slices.ContainsFunc(words, func(w string) bool {
		return !strings.Contains(err.Error(), w)
	}) {
		t.Fatalf("%s: %v; want %v with %q", what, err, want, words)
	}
}

func newCluster(t *testing.T, n int, compactEvery uint64) consensustest.Cluster {
	c := newRawCluster(t, n, compactEvery)
	c.startAll()
	return c
}

func (c *cluster) addHost() *host {
	c.t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(c.t, err)
	c.made++
	h := &host{
		name: fmt.Sprintf("c%d", c.made), dir: filepath.Join(c.t.TempDir(), "raft"),
		address: l.Addr().String(), disk: &consensustest.Disk{},
	}
	h.rt = &http.Transport{DialContext: func(ctx context.Context, _, to string) (net.Conn, error) {
		return c.net.Dial(ctx, h.address, to)
	}}
	h.server = &http.Server{Handler: h, ReadHeaderTimeout: time.Second}
	go func() { _ = h.server.Serve(l) }() // Ends with Close below.
	c.hosts = append(c.hosts, h)
	return h
}

func (c *cluster) close() {
	var wg sync.WaitGroup
	for _, h := range c.hosts {
		wg.Go(func() {
			if h.backend != nil {
				if err := h.backend.Stop(); err != nil {
					c.t.Errorf("stop %s: %v", h.name, err)
				}
			}
			_ = h.server.Close()
			h.rt.CloseIdleConnections()
		})
	}
	wg.Wait()
}

func (c *cluster) config(h *host) etcdraft.Config {
	cfg := etcdraft.Config{
		Name: h.name, AdvertiseAddress: h.address, DataDir: h.dir, InitialMembers: c.peers, RoundTripper: h.rt,
		TickInterval: 20 * time.Millisecond, SnapshotEntries: c.compactEvery,
	}
	if recorded := maps.Clone(c.recorded); recorded != nil {
		cfg.Locate = func(id consensus.ID) string { return recorded[id] }
	}
	return cfg
}

// tryStart starts h's member and returns any error.
func (c *cluster) tryStart(ctx context.Context, h *host, cfg etcdraft.Config) error {
	n, err := etcdraft.New(cfg, c.log.Named(h.name))
	if err != nil {
		return err
	}
	h.serve(n.Handler())
	m := consensustest.Open(h.disk)
	b, err := n.Start(ctx, m)
	if err != nil {
		h.serve(nil)
		return errors.Join(err, n.Close())
	}
	h.machine, h.backend = m, b
	return nil
}

func (c *cluster) start(h *host) {
	c.t.Helper()
	if err := c.tryStart(consensustest.Context(c.t), h, c.config(h)); err != nil {
		c.t.Fatalf("start %s: %v", h.name, err)
	}
}

func (c *cluster) startAll() {
	c.t.Helper()
	var wg sync.WaitGroup
	errs := make([]error, len(c.hosts))
	for i, h := range c.hosts {
		wg.Go(func() { errs[i] = c.tryStart(consensustest.Context(c.t), h, c.config(h)) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatalf("start: %v", err)
	}
}

func (c *cluster) stop(h *host) {
	c.t.Helper()
	h.serve(nil)
	if err := h.backend.Stop(); err != nil {
		c.t.Fatalf("stop %s: %v", h.name, err)
	}
}

func (c *cluster) Len() int                             { return len(c.hosts) }
func (c *cluster) Backend(i int) consensus.Backend      { return c.hosts[i].backend }
func (c *cluster) Machine(i int) *consensustest.Machine { return c.hosts[i].machine }
func (c *cluster) Isolate(i int, cut bool)              { c.net.Cut(c.hosts[i].address, cut) }

func (c *cluster) Restart(i int) {
	c.t.Helper()
	c.stop(c.hosts[i])
	c.start(c.hosts[i])
}

// Crash isolates a running member, copies its directory, and restarts the member from the copy.
func (c *cluster) Crash(i int) {
	c.t.Helper()
	h := c.hosts[i]
	c.Isolate(i, true)
	h.machine.Abandon()
	image := filepath.Join(c.t.TempDir(), "raft")
	if err := os.CopyFS(image, os.DirFS(h.dir)); err != nil {
		c.t.Fatalf("copy the directory: %v", err)
	}
	c.stop(h)
	h.dir = image
	c.Isolate(i, false)
	c.start(h)
}

func (c *cluster) Join() int {
	c.t.Helper()
	h := c.addHost()
	cfg := c.config(h)
	cfg.InitialMembers = nil
	// The store id is made by New, which the joining process calls before it asks to be admitted.
	n, err := etcdraft.New(cfg, c.log.Named(h.name))
	must.OK(c.t, err)
	self := consensus.Member{ID: consensus.ID(c.made), Name: h.name, Address: h.address, StoreID: n.StoreID()}
	must.OK(c.t, n.Close())
	join := &etcdraft.JoinInfo{Self: self}
	consensustest.Eventually(c.t, "the new member is admitted", func() bool {
		for i, o := range c.hosts[:len(c.hosts)-1] {
			if c.net.IsCut(o.address) || !c.Backend(i).Status().IsLeader() {
				continue
			}
			err := o.backend.AddLearner(consensustest.Context(c.t), self)
			if err != nil && !errors.Is(err, consensus.ErrNotLeader) && !errors.Is(err, consensus.ErrBusy) {
				c.t.Fatalf("add a learner: %v", err)
			}
			join.ClusterID = o.backend.ClusterID()
			join.Members = nil
			for _, m := range o.backend.Status().Members {
				join.Members = append(join.Members, m.Member)
			}
			return err == nil
		}
		return false
	})
	cfg.Join = join
	if err := c.tryStart(consensustest.Context(c.t), h, cfg); err != nil {
		c.t.Fatalf("join: %v", err)
	}
	return len(c.hosts) - 1
}

func TestConformance(t *testing.T) {
	consensustest.Run(t, newCluster)
	consensustest.RunVoters(t, newCluster)
}
