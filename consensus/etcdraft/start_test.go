package etcdraft_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestSingleMemberStartsWithoutWaiting(t *testing.T) {
	c := newRawCluster(t, 1, 1<<30)
	cfg := c.config(c.hosts[0])
	cfg.InitialMembers = nil
	if err := c.tryStart(consensustest.Context(t), c.hosts[0], cfg); err != nil {
		t.Fatal(err)
	}
	consensustest.Propose(t, c, "x")
}

// Two of three initial members wait for the third, and their errors name it.
func TestBootstrapWaitsForAll(t *testing.T) {
	c := newRawCluster(t, 3, 1<<30)
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	errs := make(chan error, 2)
	for _, h := range c.hosts[:2] {
		go func() { errs <- c.tryStart(ctx, h, c.config(h)) }()
	}
	for range 2 {
		refused(t, "start without the third member", <-errs, context.DeadlineExceeded, "c3")
	}
	c.startAll()
	consensustest.Propose(t, c, "x")
	consensustest.Alike(t, c)
	id := c.hosts[0].backend.ClusterID()
	for _, h := range c.hosts {
		if got := h.backend.ClusterID(); got != id || id == "" {
			t.Fatalf("%s is in cluster %q, c1 in %q", h.name, got, id)
		}
	}
}

// After the bootstrap, a member restarts without waiting for a quorum.
func TestRestartDoesNotWaitForQuorum(t *testing.T) {
	c := running(t, 3)
	consensustest.Propose(t, c, "x")
	for _, h := range c.hosts {
		c.stop(h)
	}
	c.start(c.hosts[0])
	if s := c.hosts[0].backend.Status(); s.Leader != 0 || s.Self == 0 {
		t.Fatalf("status of a member alone: %+v, want no leader", s)
	}
	c.start(c.hosts[1])
	consensustest.Propose(t, c, "y", 0, 1)
	c.start(c.hosts[2])
	consensustest.Leader(t, c)
	consensustest.Alike(t, c)
}

func TestWipedMemberIsRefused(t *testing.T) {
	c := running(t, 3)
	consensustest.Propose(t, c, "x")
	h := c.hosts[1]
	c.stop(h)
	must.OK(t, os.RemoveAll(h.dir))
	h.disk = &consensustest.Disk{}
	err := c.tryStart(consensustest.Context(t), h, c.config(h))
	refused(t, "start on a wiped disk", err, etcdraft.ErrForeignStore, "naradctl-plane cluster controllers remove c2",
		"--join")
	// The remedy works.
	leader := consensustest.Leader(t, c, 0, 2)
	if err := c.Backend(leader).Remove(consensustest.Context(t), 2); err != nil {
		t.Fatalf("remove the wiped member: %v", err)
	}
	_ = h.server.Close()
	c.hosts = []*host{c.hosts[0], c.hosts[2]}
	c.Join()
	consensustest.Leader(t, c)
	consensustest.Alike(t, c)
}

// A member that has lost its bootstrap record must not look fresh, or its wiped peers would found a second cluster.
func TestLostBootstrapRecordFoundsNoCluster(t *testing.T) {
	c := running(t, 2)
	survivor, wiped := c.hosts[0], c.hosts[1]
	c.stop(survivor)
	c.stop(wiped)
	must.OK(t, os.Remove(filepath.Join(survivor.dir, "bootstrap")))
	must.OK(t, os.RemoveAll(wiped.dir))
	wiped.disk = &consensustest.Disk{}
	c.start(survivor)
	err := c.tryStart(consensustest.Context(t), wiped, c.config(wiped))
	refused(t, "start on a wiped disk", err, etcdraft.ErrForeignStore, "--join")
}

// A directory that has lost its log, state or store ID is refused. Treating it as a first start would forget votes.
func TestLostLogIsRefused(t *testing.T) {
	for _, lost := range []string{"wal", "store-id", "state", "wal and state"} {
		t.Run(lost, func(t *testing.T) {
			c := running(t, 3)
			for range 40 {
				consensustest.Propose(t, c, "x")
			}
			consensustest.Alike(t, c)
			h := c.hosts[0]
			c.stop(h)
			if strings.Contains(lost, "state") {
				h.disk = &consensustest.Disk{}
			}
			for _, name := range []string{"wal", "store-id"} {
				if strings.Contains(lost, name) {
					must.OK(t, os.RemoveAll(filepath.Join(h.dir, name)))
				}
			}
			err := c.tryStart(consensustest.Context(t), h, c.config(h))
			if !errors.Is(err, etcdraft.ErrForeignStore) && !errors.Is(err, etcdraft.ErrStateMismatch) {
				t.Fatalf("start without its %s: %v, want a refusal", lost, err)
			}
			if !strings.Contains(err.Error(), "--join") {
				t.Fatalf("start without its %s: %v; the remedy is missing", lost, err)
			}
			h.backend = nil
		})
	}
}

func TestForeignLogIsRefused(t *testing.T) {
	c := running(t, 1)
	h := c.hosts[0]
	c.stop(h)
	cfg := c.config(h)
	cfg.Name, cfg.InitialMembers = "other", nil
	err := c.tryStart(consensustest.Context(t), h, cfg)
	if !errors.Is(err, etcdraft.ErrForeignStore) || !strings.Contains(err.Error(), "--name c1") ||
		strings.Contains(err.Error(), "wiped") {
		t.Fatalf("start under another name: %v, want ErrForeignStore that names c1", err)
	}
	h.backend = nil
}

// A second controller with a running member's name is told to change its name, not to remove that member.
func TestDuplicateNameIsRefused(t *testing.T) {
	c := running(t, 3)
	consensustest.Propose(t, c, "x")
	h := c.addHost()
	c.hosts = c.hosts[:3]
	cfg := c.config(h)
	cfg.Name = "c1"
	err := c.tryStart(consensustest.Context(t), h, cfg)
	if !errors.Is(err, etcdraft.ErrForeignStore) || !strings.Contains(err.Error(), "c1 runs at "+c.hosts[0].address) ||
		strings.Contains(err.Error(), "remove") {
		t.Fatalf("a second c1: %v, want ErrForeignStore that names the first", err)
	}
	_ = h.server.Close()
}

// A joining member that stopped before creating its log is not initialized, so it joins again instead of bootstrapping.
func TestCrashWhileJoining(t *testing.T) {
	c := running(t, 3)
	h := c.hosts[c.Join()]
	c.stop(h)
	must.OK(t, os.RemoveAll(filepath.Join(h.dir, "wal")))
	must.OK(t, os.Remove(filepath.Join(h.dir, "log-created")))
	cfg := c.config(h)
	cfg.InitialMembers = nil
	n, err := etcdraft.New(cfg, c.log)
	must.OK(t, err)
	if n.Initialized() {
		t.Error("it counts as a member that has a log")
	}
	must.OK(t, n.Close())
}

func TestDataDirectoryIsLocked(t *testing.T) {
	cfg := etcdraft.Config{Name: "a", AdvertiseAddress: "127.0.0.1:1", DataDir: filepath.Join(t.TempDir(), "raft")}
	first, err := etcdraft.New(cfg, zap.NewNop())
	must.OK(t, err)
	_, err = etcdraft.New(cfg, zap.NewNop())
	refused(t, "a second member in one directory", err, datadir.ErrInUse, cfg.DataDir, "data_dir")
	must.OK(t, first.Close())
	second, err := etcdraft.New(cfg, zap.NewNop())
	must.OK(t, err)
	must.OK(t, second.Close())
}
