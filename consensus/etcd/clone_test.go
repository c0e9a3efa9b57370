package etcd_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestCloneWaitsWhileTheOriginalRuns(t *testing.T) {
	t.Parallel()
	c := newCluster(t, sharedEtcd(t), 2, 1<<30)
	original := c.hosts[0]
	consensustest.Propose(t, c, "x")
	must.OK(t, original.backend.Stop())
	clone := &host{cfg: original.cfg, disk: original.disk.Clone()}
	clone.cfg.AdvertiseAddress, clone.cfg.DataDir = "clone:1", filepath.Join(c.dir, "clone")
	must.OK(t, os.CopyFS(clone.cfg.DataDir, os.DirFS(original.cfg.DataDir)))
	must.OK(t, c.start(0))
	recorded := func(h *host) bool {
		m := c.Backend(1).Status().Members[0]
		return m.Active && m.Address == h.cfg.AdvertiseAddress
	}
	consensustest.Eventually(t, "the original holds a lease", func() bool { return recorded(original) })
	c.hosts = append(c.hosts, clone)
	must.OK(t, c.start(2))
	consensustest.Propose(t, c, "y", 0, 1)
	if !recorded(original) {
		t.Fatalf("the clone has replaced the running original: %+v", c.Backend(1).Status().Members)
	}
	must.OK(t, original.backend.Stop())
	consensustest.Eventually(t, "the clone replaces the stopped original", func() bool { return recorded(clone) })
}
