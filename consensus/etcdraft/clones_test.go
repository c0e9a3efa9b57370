package etcdraft_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// cloneOf copies a member's disk for a host with another address, and restarts the member. The clone does not run.
func (c *cluster) cloneOf(h *host) *host {
	c.t.Helper()
	clone := c.addHost()
	c.stop(h)
	clone.name, clone.disk = h.name, h.disk.Clone()
	must.OK(c.t, os.CopyFS(clone.dir, os.DirFS(h.dir)))
	c.start(h)
	return clone
}

// startAs starts h with an advertised address that need not be its own.
func (c *cluster) startAs(h *host, advertised string) {
	c.t.Helper()
	cfg := c.config(h)
	cfg.AdvertiseAddress = advertised
	must.OK(c.t, c.tryStart(consensustest.Context(c.t), h, cfg))
}

func (h *host) markFile() string { return filepath.Join(h.dir, "clone") }

func (h *host) marked() bool {
	_, err := os.Stat(h.markFile())
	return !errors.Is(err, os.ErrNotExist)
}

// wantNamed waits until the clone is marked, and the witnesses report it under the advertised address.
func (c *cluster) wantNamed(clone *host, advertised string, witnesses ...*host) {
	c.t.Helper()
	want := []consensus.Clone{{Name: clone.name, Address: advertised, Source: "127.0.0.1"}}
	consensustest.Eventually(c.t, "the clone is marked and named", func() bool {
		return clone.marked() && !slices.ContainsFunc(witnesses, func(h *host) bool {
			return !slices.Equal(h.backend.Status().Clones, want)
		})
	})
}

func (c *cluster) wantUnmarked(hosts ...*host) {
	c.t.Helper()
	for _, h := range hosts {
		if h.marked() || h.backend.Err() != nil {
			c.t.Fatalf("%s at %s: marked %v, error %v", h.name, h.address, h.marked(), h.backend.Err())
		}
	}
}

// leaderAmong waits until one of the first n hosts leads, and returns its index.
func (c *cluster) leaderAmong(n int) (leader int) {
	c.t.Helper()
	consensustest.Eventually(c.t, "a leader", func() bool {
		leader = slices.IndexFunc(c.hosts[:n], func(h *host) bool {
			_, err := h.backend.LeaderBarrier(consensustest.Context(c.t))
			return err == nil
		})
		return leader >= 0
	})
	return leader
}

func TestCloneNeverVotes(t *testing.T) {
	for _, k := range []struct{ leads, sameAddress bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", k), func(t *testing.T) {
			t.Parallel()
			c := running(t, 3)
			members, original := slices.Clone(c.hosts), c.hosts[0]
			consensustest.Propose(t, c, "x")
			clone := c.cloneOf(original)
			consensustest.Eventually(t, "the leader is chosen", func() bool {
				want := map[bool]int{true: 0, false: 1}[k.leads]
				_ = c.Backend(c.leaderAmong(3)).TransferLeadership(consensustest.Context(t), consensus.ID(want+1))
				return c.leaderAmong(3) == want
			})
			advertised, witnesses := clone.address, members
			if k.sameAddress {
				advertised = original.address
			}
			if k.sameAddress && !k.leads {
				witnesses = members[1:] // only the leader gets the announcements that the clone cannot deliver
			}
			c.startAs(clone, advertised)
			c.wantNamed(clone, advertised, witnesses...)

			// The restarted clone and one member would be a quorum.
			c.stop(original)
			c.stop(members[1])
			c.stop(clone)
			c.Restart(2)
			c.startAs(clone, advertised)
			c.wantNamed(clone, advertised, members[2])
			term := members[2].backend.Status().Term
			c.stop(clone)
			consensustest.Eventually(t, "the stopped clone is forgotten", func() bool {
				return len(members[2].backend.Status().Clones) == 0
			})
			if st := members[2].backend.Status(); st.Leader != 0 || st.Term != term {
				t.Fatalf("a member and the clone have held an election: %+v", st)
			}
			c.startAs(clone, advertised)
			c.start(original)
			consensustest.Propose(t, c, "y", 0, 2)
			c.wantUnmarked(original, members[2])
		})
	}
}

// A failed probe neither marks the newcomer nor lets it replace a process that still sends messages.
func TestSendingProcessIsNotReplaced(t *testing.T) {
	t.Parallel()
	c := running(t, 2)
	original, peer := c.hosts[0], c.hosts[1]
	clone := c.cloneOf(original)
	consensustest.Propose(t, c, "x", 0, 1)
	var attempts atomic.Int32
	genuine := peer.handler
	peer.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Naradplane-Raft-Address") == clone.address {
			attempts.Add(1)
		}
		genuine.ServeHTTP(w, r)
	}))
	answering := original.handler
	original.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/raft/v1/identity" {
			http.Error(w, "out of descriptors", http.StatusServiceUnavailable)
			return
		}
		answering.ServeHTTP(w, r)
	}))
	c.start(clone)
	consensustest.Eventually(t, "the clone is refused repeatedly", func() bool { return attempts.Load() >= 3 })
	c.wantUnmarked(original, clone)
	original.serve(answering)
	c.wantNamed(clone, clone.address, peer)
}

// A sole voter has no peer to refuse its clone.
func TestCloneOfSoleVoterDoesNotLead(t *testing.T) {
	t.Parallel()
	c := running(t, 1)
	consensustest.Propose(t, c, "x")
	original := c.hosts[0]
	clone := c.cloneOf(original)
	c.start(clone)
	c.wantNamed(clone, clone.address, original)
	c.stop(original)
	c.Restart(1)
	c.start(original)
	c.wantNamed(clone, clone.address, original)
	if st := clone.backend.Status(); st.Leader != 0 || len(st.Clones) != 1 || !st.Clones[0].Self {
		t.Fatalf("the clone reports %+v", st)
	}

	// The operator chooses the clone.
	c.stop(original)
	c.stop(clone)
	must.OK(t, os.Remove(clone.markFile()))
	c.start(clone)
	consensustest.Propose(t, c, "y", 1)
}

// A copy that lacks entries does not displace the original, even if the peers have met the copy first.
func TestOlderCopyDisplacesNobody(t *testing.T) {
	t.Parallel()
	c := running(t, 5)
	original := c.hosts[0]
	older := c.cloneOf(original)
	consensustest.Propose(t, c, "x", 0, 1, 2, 3, 4)
	consensustest.Alike(t, c, 0, 1, 2, 3, 4)
	for _, h := range c.hosts[:5] {
		c.stop(h)
	}
	// Without a quorum, no leader brings the copy up to date.
	c.start(c.hosts[1])
	c.start(older)
	consensustest.Eventually(t, "the peer follows the copy", func() bool {
		m := c.Backend(1).Status().Members[0]
		return m.Active && m.Address == older.address
	})
	c.start(original)
	c.wantNamed(older, older.address, c.hosts[1])
	c.wantUnmarked(original)
}

// If both copies start at once, the peers may meet them in different orders. Exactly one copy keeps voting.
func TestCopiesThatStartTogetherLeaveOneVoter(t *testing.T) {
	t.Parallel()
	c := running(t, 3)
	consensustest.Propose(t, c, "x")
	clone := c.cloneOf(c.hosts[0])
	c.stop(c.hosts[0])
	must.OK(t, os.RemoveAll(clone.dir))
	must.OK(t, os.CopyFS(clone.dir, os.DirFS(c.hosts[0].dir)))
	clone.disk = c.hosts[0].disk.Clone()
	c.move(c.hosts[0]) // neither copy has the recorded address
	c.stop(c.hosts[1])
	c.stop(c.hosts[2])
	c.startAll()
	consensustest.Eventually(t, "a copy is marked", func() bool { return clone.marked() || c.hosts[0].marked() })
	winner := 0
	if c.hosts[0].marked() {
		winner = 3
	}
	consensustest.Propose(t, c, "y", winner, 1, 2)
	consensustest.Alike(t, c, winner, 1, 2)
	c.wantUnmarked(c.hosts[winner], c.hosts[1], c.hosts[2])
}

// A refusal marks a process only if the peer repeats it while that process does not defend its own claim.
func TestRefusalAsACloneIsConfirmed(t *testing.T) {
	t.Parallel()
	c := running(t, 2)
	h, peer := c.hosts[0], c.hosts[1]
	c.stop(h)
	var mu sync.Mutex
	var defended []bool
	genuine := peer.handler
	peer.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/raft/v1/stream" {
			mu.Lock()
			defended = append(defended, etcdraft.Defends(h))
			first := len(defended) == 1
			mu.Unlock()
			if first {
				w.Header().Set("Naradplane-Raft-Holder", "elsewhere:7400")
				w.WriteHeader(http.StatusLocked)
				return
			}
		}
		genuine.ServeHTTP(w, r)
	}))
	c.start(h)
	consensustest.Propose(t, c, "x")
	c.wantUnmarked(h, peer)
	mu.Lock()
	defer mu.Unlock()
	if len(defended) < 2 || !defended[0] || defended[1] {
		t.Fatalf("the process defended its claim during its requests: %v; want true, then false", defended)
	}
}

func TestRestartsAndNewAddressesAreNoConflict(t *testing.T) {
	t.Parallel()
	c := newRawCluster(t, 3, 1<<30)
	c.recorded = map[consensus.ID]string{}
	c.startAll()
	for round := range 12 {
		h := c.hosts[round%3]
		for range 3 {
			c.Restart(round % 3)
		}
		c.stop(h)
		if round%4 == 3 {
			c.net.Deafen(h.address, true) // the old address is silent
			c.move(h)
		}
		c.start(h)
		c.wantFollowing(h)
	}
	consensustest.Propose(t, c, "x")
	c.wantUnmarked(c.hosts...)
}
