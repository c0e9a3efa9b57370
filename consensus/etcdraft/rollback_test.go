package etcdraft_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// A member whose directory was rolled back stops, reports why, and refuses to start again.
func TestRolledBackMemberStops(t *testing.T) {
	c := running(t, 3)
	consensustest.Propose(t, c, "x")
	consensustest.Alike(t, c)
	leader := consensustest.Leader(t, c)
	h := c.hosts[(leader+1)%3]
	c.stop(h)
	image, state := filepath.Join(t.TempDir(), "image"), h.disk.Clone()
	must.OK(t, os.CopyFS(image, os.DirFS(h.dir)))
	c.start(h)
	for range 20 {
		consensustest.Propose(t, c, "y")
	}
	consensustest.Alike(t, c)
	c.stop(h)
	h.dir, h.disk = image, state
	c.start(h)
	<-h.backend.Done()
	refused(t, "it stopped", h.backend.Err(), etcdraft.ErrOlderCopy, "controllers remove "+h.name, "--join")
	consensustest.Eventually(t, "the leader says why it is away", func() bool {
		for _, m := range c.Backend(leader).Status().Members {
			if m.Name == h.name {
				return m.Outdated
			}
		}
		return false
	})
	if err := c.tryStart(consensustest.Context(t), h, c.config(h)); !errors.Is(err, etcdraft.ErrOlderCopy) {
		t.Fatalf("started again: %v, want ErrOlderCopy", err)
	}
	consensustest.Propose(t, c, "z", leader, (leader+2)%3)
}
