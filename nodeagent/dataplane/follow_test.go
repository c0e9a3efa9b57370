package dataplane

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// follower makes a topic that follows another, with one partition per owner.
func (c *testCluster) follower(name string, parent cluster.TopicID, owners ...string) cluster.TopicID {
	c.t.Helper()
	id := c.topic(name, owners...)
	change := topicChange(id, name, uint32(len(owners)))
	change.Topic.Parent, change.Topic.Follows = parent, true
	c.apply(change)
	return id
}

// Each follower partition gets its parent's existing and new records in order, whichever nodes own them. Restarts cause
// no duplicates, and producing to the follower is refused.
func TestFollowingTopicHasItsParentsRecords(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	a, b := c.nodes["a"], c.nodes["b"]
	parent := c.topic("orders", "a", "b")
	for i := range uint32(2) {
		a.produce("orders", keyFor(i, 2), numbered("before-", 50)...)
	}
	child := c.follower("orders-copy", parent, "b", "b")
	same := func(when string) {
		t.Helper()
		for i := range uint32(2) {
			from, to := cluster.PartitionID{Topic: parent, Index: i}, cluster.PartitionID{Topic: child, Index: i}
			owner := []*testNode{a, b}[i]
			eventually.Holds(t, when, func() bool { return len(b.values(to)) >= len(owner.values(from)) })
			if got, want := b.values(to), owner.values(from); !slices.Equal(got, want) {
				t.Fatalf("%s: partition %d has %d records, its parent %d, or others", when, i, len(got), len(want))
			}
		}
	}
	same("records that were there")
	a.produce("orders", keyFor(0, 2), numbered("after-", 500)...)
	same("records that came later")
	for _, n := range []*testNode{b, a} {
		n.shutDown()
		n.start()
		a.produce("orders", keyFor(0, 2), numbered("more-", 20)...)
		same("after a restart")
	}
	_, err := a.client.Produce(t.Context(), &nodev1.ProduceRequest{
		Topic: "orders-copy", Records: []*nodev1.ProduceRecord{{Value: []byte("x")}},
	})
	wantReason(t, err, cluster.ReasonInvalid, "produce to that topic")
	eventually.Holds(t, "nothing is behind", func() bool {
		f := b.svc.Following()
		return len(f) == 1 && f[0].Partitions == 2 && f[0].Behind == 0 && f[0].Stalled == 0
	})
	got := valuesOf(b.consume(&nodev1.ConsumeRequest{Topic: "orders-copy", MaxRecords: 10}).GetRecords())
	if len(got) != 10 {
		t.Fatalf("consumers of the copy get %d records", len(got))
	}
}

// The promoted copy is shorter than what the follower has read, so it reuses offsets. The follower must not miss the
// new records at those offsets.
func TestFollowingAcrossAPromotion(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b", "c")
	a, b := c.nodes["a"], c.nodes["b"]
	parent := c.topic("orders", "a")
	p := cluster.PartitionID{Topic: parent}
	a.produce("orders", []byte("k"), numbered("old-", 100)...)

	// b has staged a part of the log when a dies.
	st, err := b.store.Stage(t.Context(), p, 77)
	c.ok(err)
	m, err := a.store.Manifest(p, nil)
	c.ok(err)
	r, err := a.store.OpenFile(p, m.Files[0].Name)
	c.ok(err)
	part := make([]byte, m.Files[0].Size*6/10)
	_, err = r.ReadAt(part, 0)
	c.ok(err)
	c.ok(r.Close())
	c.ok(st.Write(m.Files[0].Name, 0, part))

	child := cluster.PartitionID{Topic: c.follower("copy", parent, "c")}
	eventually.Holds(t, "the copy is complete", func() bool { return len(c.nodes["c"].values(child)) == 100 })
	c.node("a", cluster.NodeDead)
	c.ok(a.store.Close(p))
	leo, err := st.FinalizeForced(t.Context(), m)
	c.ok(err)
	if leo == 0 || leo >= 100 {
		t.Fatalf("the promoted copy has %d records", leo)
	}
	c.ok(st.Install(store.Pending{MoveID: 77}))
	c.ok(b.store.ConfirmFlip(p, 77))
	c.ok(b.store.Open(p, 5))
	c.apply(assign(parent, 0, "b", 5))
	b.produce("orders", []byte("k"), numbered("new-", 100)...)
	want := append(numbered("old-", 100), numbered("new-", 100)...)
	c.nodes["c"].holds(child, want...)
}

// A partition is lost with its disk and recreated. A fill appends the follower's records after the new ones, survives a
// restart, and is not copied back to the follower.
func TestTopicIsFilledFromItsFollower(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b", "c")
	a, b, copies := c.nodes["a"], c.nodes["b"], c.nodes["c"]
	parent := c.topic("orders", "a")
	p, child := cluster.PartitionID{Topic: parent}, cluster.PartitionID{Topic: c.follower("copy", parent, "c")}
	big := make([]string, 300)
	for i := range big {
		big[i] = fmt.Sprintf("old-%04d%s", i, strings.Repeat(" ", 8000))
	}
	for i := 0; i < len(big); i += 100 {
		a.produce("orders", []byte("k"), big[i:i+100]...)
	}
	eventually.Holds(t, "the copy is complete", func() bool { return len(copies.values(child)) == len(big) })

	c.node("a", cluster.NodeDead)
	c.ok(a.store.Close(p))
	c.ok(b.store.Create(p, 900)) // the revision by which the node was forgotten
	c.ok(b.store.Open(p, 5))
	c.apply(assign(parent, 0, "b", 5))
	since := numbered("new-", 50)
	b.produce("orders", []byte("k"), since...)
	eventually.Holds(t, "the follower continues", func() bool {
		return len(copies.values(child)) == len(big)+len(since)
	})
	eventually.Holds(t, "the follower reports the loss", func() bool {
		f := copies.svc.Following()
		return len(f) == 1 && f[0].Ahead == uint64(len(big))
	})

	fill := func(dry bool) *nodev1.FillTopicResponse {
		t.Helper()
		m, err := b.svc.Follow().FillTopic(t.Context(),
			&nodev1.FillTopicRequest{Topic: "orders", From: "copy", DryRun: dry})
		c.ok(err)
		return m
	}
	if m := fill(true); m.GetRecords() != uint64(len(big)) || m.GetRestored() != 0 || len(b.values(p)) != len(since) {
		t.Fatalf("dry run: %v", m)
	}
	fill(false)
	eventually.Holds(t, "some are back", func() bool { return len(b.values(p)) > len(since) })
	b.shutDown()
	b.start()
	b.produce("orders", []byte("k"), "last")
	want := append(append(slices.Clone(since), big...), "last")
	b.holds(p, want...)
	if m := fill(false); m.GetFilled() != 1 || m.GetRestored() != uint64(len(big)) {
		t.Fatalf("asked again: %v", m)
	}
	want = append(append(slices.Clone(big), since...), "last")
	copies.holds(child, want...)
	eventually.Holds(t, "nothing is lost any more", func() bool {
		f := copies.svc.Following()
		return len(f) == 1 && f[0].Ahead == 0
	})
}

// A follower's long poll must not be the circuit breaker's probe, which would block other calls to a recovered owner.
func TestFollowerPollIsNotTheBreakerProbe(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	a, b := c.nodes["a"], c.nodes["b"]
	parent := c.topic("orders", "b")
	child := cluster.PartitionID{Topic: c.follower("orders-copy", parent, "a")}
	b.produce("orders", nil, "x")
	eventually.Holds(t, "the copy follows", func() bool { return len(a.values(child)) == 1 })
	serve := func(h http.Handler) (before http.Handler) {
		b.handler.Lock()
		defer b.handler.Unlock()
		before, b.handler.Handler = b.handler.Handler, h
		return before
	}
	served := serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	// End the follower's current long poll.
	_, err := b.svc.Data().Produce(t.Context(), &nodev1.ProduceRequest{
		Topic: "orders", Records: []*nodev1.ProduceRecord{{}},
	})
	c.ok(err)
	owner := a.svc.peers.at(b.server.Listener.Addr().String())
	eventually.Holds(t, "the owner does not answer", owner.failing)
	asked := make(chan bool, 100)
	serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/ReadOn") {
			asked <- owner.failing()
		}
		served.ServeHTTP(w, r)
	}))
	if <-asked {
		t.Error("the follower's call is the probe")
	}
}
