package etcdraft_test

import (
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// move gives a stopped host a new address.
func (c *cluster) move(h *host) {
	c.t.Helper()
	_ = h.server.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(c.t, err)
	h.address = l.Addr().String()
	h.server = &http.Server{Handler: h, ReadHeaderTimeout: time.Second}
	go func() { _ = h.server.Serve(l) }() // ends with the cluster
}

// leading returns the leader and its status of the named member.
func (c *cluster) leading(of string) (leader *host, m consensus.MemberStatus) {
	for _, h := range c.hosts {
		if h.backend == nil || !h.backend.Status().IsLeader() {
			continue
		}
		for _, m := range h.backend.Status().Members {
			if m.Name == of {
				return h, m
			}
		}
	}
	return nil, m
}

// wantFollowing waits until the leader reports h as active and caught up at its current address.
func (c *cluster) wantFollowing(h *host) {
	c.t.Helper()
	consensustest.Eventually(c.t, h.name+" follows at its new address", func() bool {
		leader, m := c.leading(h.name)
		if leader == nil || m.Address != h.address || !m.Active || m.Lag > 0 {
			return false
		}
		c.recorded[m.ID] = m.Address // as the controllers do
		return true
	})
}

// A member that restarts at a new address announces it, so all members can move one at a time.
func TestMembersMoveToOtherAddresses(t *testing.T) {
	c := newRawCluster(t, 3, 1<<30)
	c.recorded = map[consensus.ID]string{}
	c.startAll()
	for _, h := range c.hosts {
		c.stop(h)
		c.move(h)
		c.start(h)
		c.wantFollowing(h)
		leader, _ := c.leading(h.name)
		if _, _, err := leader.backend.Propose(consensustest.Context(t), []byte("x")); err != nil {
			t.Errorf("propose after %s moved: %v", h.name, err)
		}
	}
}

// A voter that can send but not receive is not active, even though its vote requests arrive.
func TestSendOnlyVoterIsNotActive(t *testing.T) {
	c := running(t, 3)
	var lost *host
	consensustest.Eventually(t, "a leader", func() bool {
		for _, h := range c.hosts {
			if leader, m := c.leading(h.name); leader != nil && leader != h && m.Active {
				lost = h
			}
		}
		return lost != nil
	})
	lost.serve(nil)
	c.Isolate(slices.Index(c.hosts, lost), true) // ends the streams
	c.Isolate(slices.Index(c.hosts, lost), false)
	consensustest.Eventually(t, "it does not count", func() bool {
		leader, m := c.leading(lost.name)
		return leader != nil && !m.Active
	})
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end); <-tick.C { // ten election time-outs
		if leader, m := c.leading(lost.name); leader != nil && leader != lost && m.Active {
			t.Fatalf("it counts again, %d entries behind", m.Lag)
		}
	}
}
