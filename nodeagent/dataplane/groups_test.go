package dataplane

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Any agent can list and delete groups on all owners. A deleted group starts over, and its old receipts are refused.
func TestGroupsAreListedAndDeleted(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	c.topic("orders", "a", "b")
	c.nodes["a"].fill(2, 10)
	n := c.nodes["a"]
	consume := func() []*nodev1.ConsumedRecord {
		return n.consume(&nodev1.ConsumeRequest{Topic: "orders"}).GetRecords()
	}
	got := consume()
	if len(got) != 20 {
		t.Fatalf("%d records, want 20", len(got))
	}
	n.ack(receiptsOf(got[:19]))
	h := n.svc.Groups()
	list, err := h.ListGroups(t.Context(), &nodev1.ListGroupsRequest{Topic: "orders"})
	c.ok(err)
	if g := list.GetGroups(); len(g) != 1 || g[0].GetGroup() != "g" || g[0].GetPartitions() != 2 ||
		g[0].GetLeft() != 1 || len(list.GetUnavailable()) > 0 {
		t.Errorf("groups: %v, want one with one record left on two partitions", list)
	}
	deleted, err := h.DeleteGroup(t.Context(), &nodev1.DeleteGroupRequest{Topic: "orders", Group: "g"})
	c.ok(err)
	if deleted.GetPartitions() != 2 || len(deleted.GetUnavailable()) > 0 {
		t.Errorf("deleted: %v, want on two partitions", deleted)
	}
	_, err = h.DeleteGroup(t.Context(), &nodev1.DeleteGroupRequest{Topic: "orders", Group: "g"})
	wantReason(t, err, cluster.ReasonNotFound, "no consumer group g")
	if again := consume(); len(again) != 20 {
		t.Errorf("%d records after the deletion, want all 20", len(again))
	}
	ack := n.ack(receiptsOf(got[19:]))
	if ack.GetAcked() != 0 || len(ack.GetErrors()) != 1 {
		t.Errorf("a receipt of the deleted group: %v, want it refused", ack)
	}
	c.node("b", cluster.NodeDead)
	list, err = h.ListGroups(t.Context(), &nodev1.ListGroupsRequest{Topic: "orders"})
	c.ok(err)
	if len(list.GetUnavailable()) != 1 || list.GetGroups()[0].GetPartitions() != 1 {
		t.Errorf("with a dead owner: %v, want it named", list)
	}
}

// A deletion or a fill names the partitions that no owner had open, as during a flip or a restart.
func TestFanOutNamesPartitionsThatAreNotOpen(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	id := c.topic("orders", "a", "b", "a", "a")
	c.follower("copy", id, "b", "a", "b", "b")
	n := c.nodes["a"]
	n.fill(4, 1)
	n.consume(&nodev1.ConsumeRequest{Topic: "orders"})
	// Partition 2 has flipped to b, which has not opened it. Partition 3 is open, but a has a newer route.
	c.apply(assign(id, 2, "b", 2))
	c.ok(n.store.Close(cluster.PartitionID{Topic: id, Index: 2}))
	n.router.Apply(false, n.router.Revision()+1, []cluster.Change{assign(id, 3, "b", 2)})
	want := []string{"b does not serve orders/2 now"}

	deleted, err := n.svc.Groups().DeleteGroup(t.Context(), &nodev1.DeleteGroupRequest{Topic: "orders", Group: "g"})
	c.ok(err)
	if !slices.Equal(deleted.GetUnavailable(), want) {
		t.Errorf("delete: %v, want %q", deleted, want)
	}
	filled, err := n.svc.Follow().FillTopic(t.Context(), &nodev1.FillTopicRequest{Topic: "orders", From: "copy"})
	c.ok(err)
	if !slices.Equal(filled.GetUnavailable(), want) {
		t.Errorf("fill: %v, want %q", filled, want)
	}
}

// A topic ID, which agents send to each other, never overrides the topic that a request names.
func TestTopicIDDoesNotOverrideTheName(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a")
	c.topic("scratch", "a")
	orders, svc := uint64(c.topic("orders", "a")), c.nodes["a"].svc
	_, err := svc.Groups().DeleteGroup(t.Context(),
		&nodev1.DeleteGroupRequest{Topic: "scratch", Group: "g", OwnedTopicId: orders})
	wantReason(t, err, cluster.ReasonInvalid, "topic ID")
	_, err = svc.Follow().FillTopic(t.Context(), &nodev1.FillTopicRequest{Topic: "scratch", OwnedTopicId: orders})
	wantReason(t, err, cluster.ReasonInvalid, "topic ID")
}

// Idle groups are evicted to stay within MaxGroups, without losing their acknowledgements.
func TestIdleGroupsAreEvicted(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxGroups = 3
	c := newCluster(t, cfg, "a")
	c.topic("orders", "a")
	n := c.nodes["a"]
	n.fill(1, 3)
	ahead := time.Duration(0)
	n.svc.owned.now = func() time.Time { return time.Now().Add(ahead) }
	for round := range 2 {
		for i := range 8 {
			group := fmt.Sprint("g", i)
			got := n.consume(&nodev1.ConsumeRequest{
				Topic: "orders", Group: group, VisibilityTimeout: durationpb.New(time.Second),
			}).GetRecords()
			if want := 3 - 2*round; len(got) != want {
				t.Fatalf("round %d, group %s: %d records, want %d", round, group, len(got), want)
			}
			if round == 0 {
				n.ack(receiptsOf(got[1:]))
			}
			ahead += unusedAfter + time.Second
		}
	}
}

// A deletion during a freeze would not reach the new owner. It waits for the handoff, and touches no partition twice.
func TestDeletionWaitsForAFreeze(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	id := c.topic("orders", "a", "b")
	a, b := c.nodes["a"], c.nodes["b"]
	a.fill(2, 1)
	reserved := a.consume(&nodev1.ConsumeRequest{Topic: "orders"}).GetRecords()
	p, token := cluster.PartitionID{Topic: id, Index: 1}, store.FreezeToken{MoveID: 9, Handoff: 1}
	c.ok(b.store.Freeze(t.Context(), p, token))

	// An older agent may ignore what a response covers, so it gets an error. The refusal ends no reservation.
	_, err := b.svc.Groups().DeleteGroup(t.Context(), &nodev1.DeleteGroupRequest{Group: "g", OwnedTopicId: uint64(id)})
	wantReason(t, err, cluster.ReasonFrozen, "frozen")
	if ack := a.ack(receiptsOf(reserved)); ack.GetAcked() != 2 {
		t.Errorf("after a refused deletion: %v, want two acknowledgements", ack)
	}

	req := &nodev1.DeleteGroupRequest{Topic: "orders", Group: "g"}
	unfrozen, err := a.store.Log(cluster.PartitionID{Topic: id})
	c.ok(err)
	var deleted *nodev1.DeleteGroupResponse
	done := make(chan struct{})
	go func() {
		defer close(done)
		deleted, err = a.svc.Groups().DeleteGroup(t.Context(), req)
	}()
	for unfrozen.Use("g") {
		runtime.Gosched()
	}
	c.ok(unfrozen.Commit("g", 1, nil)) // a consumer creates the group again
	<-done
	c.ok(err)
	if want := []string{"b does not serve orders/1 now"}; deleted.GetPartitions() != 1 ||
		!slices.Equal(deleted.GetUnavailable(), want) || !unfrozen.Use("g") {
		t.Errorf("during a long freeze: %v, want one deletion and %q", deleted, want)
	}

	time.AfterFunc(2*resetRetry, func() { _ = b.store.Thaw(p, token) })
	deleted, err = a.svc.Groups().DeleteGroup(t.Context(), req)
	c.ok(err)
	if deleted.GetPartitions() != 2 || len(deleted.GetUnavailable()) > 0 {
		t.Errorf("during a short freeze: %v, want it deleted on two partitions", deleted)
	}
}

// A follower reads a frozen parent, and its hold is set by the first request after the thaw.
func TestAHoldWaitsForAFreeze(t *testing.T) {
	n, p := oneNode(t)
	l, err := n.store.Log(p)
	n.c.ok(err)
	token := store.FreezeToken{MoveID: 9, Handoff: 1}
	n.c.ok(n.store.Freeze(t.Context(), p, token))
	var holds holdLimiter
	now := time.Now()
	for want := range 2 {
		n.c.ok(holds.note(l, 7, 0, now))
		m, err := n.store.Manifest(p, nil)
		n.c.ok(err)
		if len(m.Groups) != want {
			t.Errorf("the manifest has %v, want %d holds", m.Groups, want)
		}
		n.c.ok(n.store.Thaw(p, token))
	}
}
