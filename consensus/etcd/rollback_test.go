package etcd_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcd"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func singleMember(t *testing.T, server string, args ...string) *harness.Etcd {
	t.Helper()
	on, err := harness.StartEtcd(consensustest.Context(t), server, t.TempDir(), 1, args...)
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, on.Stop()) })
	return on
}

func wantRollbackDetected(t *testing.T, c *cluster) {
	t.Helper()
	for i := range c.Len() {
		consensustest.Eventually(t, fmt.Sprintf("controller %d stops", i), func() bool {
			return errors.Is(c.Backend(i).Err(), etcd.ErrSetBack)
		})
	}
}

func TestRollbackStopsRunningControllers(t *testing.T) {
	t.Parallel()
	on := singleMember(t, etcdBinary(t))
	c := newCluster(t, on, 2, 1000)
	consensustest.Propose(t, c, "kept")
	must.OK(t, on.Backup(consensustest.Context(t)))
	consensustest.Propose(t, c, "lost")
	consensustest.Alike(t, c)
	must.OK(t, on.RollBack(consensustest.Context(t)))
	wantRollbackDetected(t, c)
	must.OK(t, c.Backend(0).Stop())
	if err := c.start(0); !errors.Is(err, etcd.ErrSetBack) {
		t.Errorf("restart after the rollback: %v", err)
	}
}

func TestDeletedPrefixStopsControllers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, sharedEtcd(t), 2, 1000)
	consensustest.Propose(t, c, "lost")
	_, err := c.client.Delete(consensustest.Context(t), c.prefix+"/", clientv3.WithPrefix())
	must.OK(t, err)
	wantRollbackDetected(t, c)
}

// A new controller has extended the restored log, so its length no longer reveals the rollback.
func TestDivergedLogIsRefused(t *testing.T) {
	t.Parallel()
	on := singleMember(t, etcdBinary(t))
	c := newCluster(t, on, 1, 1000)
	must.OK(t, on.Backup(consensustest.Context(t)))
	consensustest.Propose(t, c, "lost")
	must.OK(t, c.Backend(0).Stop())
	must.OK(t, on.RollBack(consensustest.Context(t)))
	consensustest.ProposeMany(t, c, 30, c.Join())
	if err := c.start(0); !errors.Is(err, etcd.ErrSetBack) || !strings.Contains(err.Error(), "differs") {
		t.Errorf("start on a diverged log: %v", err)
	}
}

// Only another application's keys were lost, but etcd's revision is now below the one that the watches began at.
func TestRollbackWithoutLostEntriesIsHarmless(t *testing.T) {
	t.Parallel()
	on := singleMember(t, etcdBinary(t))
	c := newClusterWith(t, on, 1, 1000, client(t, on), func(cfg *etcd.Config) { cfg.LeaseTTL = time.Hour })
	consensustest.Propose(t, c, "before")
	must.OK(t, on.Backup(consensustest.Context(t)))
	for range 100 {
		_, err := c.client.Put(consensustest.Context(t), "/unrelated", "x")
		must.OK(t, err)
	}
	c.Join()
	consensustest.WantRecords(t, c, 1)
	must.OK(t, on.RollBack(consensustest.Context(t)))
	consensustest.Propose(t, c, "after", 0)
	consensustest.WantRecords(t, c, 2)
}
