package dataplane

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// reset resets group g of "orders" through this node.
func (n *testNode) reset(req *nodev1.ResetGroupRequest) []*nodev1.PartitionReset {
	n.c.t.Helper()
	req.Topic, req.Group = "orders", "g"
	resp, err := n.svc.Groups().ResetGroup(n.c.t.Context(), req)
	n.c.ok(err)
	return resp.GetPartitions()
}

// Any agent can move a group's position on all owners, in either direction.
func TestGroupResetInBothDirections(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	id := c.topic("orders", "a", "b")
	c.nodes["a"].fill(2, 10)
	n := c.nodes["a"]
	consume := func(want int) []*nodev1.ConsumedRecord {
		t.Helper()
		got := n.consume(&nodev1.ConsumeRequest{Topic: "orders"}).GetRecords()
		if len(got) != want {
			t.Fatalf("%d records, want %d", len(got), want)
		}
		return got
	}
	got := consume(20)
	var receipts []string
	for _, r := range got {
		if r.GetOffset() != 4 { // leave one record per partition unacknowledged
			receipts = append(receipts, r.GetReceipt())
		}
	}
	n.ack(receipts)
	start := &nodev1.ResetGroupRequest_Start{Start: true}
	for _, dry := range []bool{true, false} {
		for i, r := range n.reset(&nodev1.ResetGroupRequest{To: start, DryRun: dry}) {
			if r.GetPartition() != uint32(i) || r.GetFrom() != 4 || r.GetTo() != 0 || r.GetAgain() != 9 ||
				r.GetSkipped() != 0 || r.GetHandedOut() != 1 || r.GetReason() != "" {
				t.Errorf("dry %t: %v", dry, r)
			}
		}
		if dry {
			consume(0)
		}
	}
	// The reset invalidates outstanding receipts, and their records are redelivered with the rest.
	ack := n.ack(receiptsOf(got))
	if ack.GetAcked() != 0 || len(ack.GetErrors()) != 20 {
		t.Errorf("%d late acknowledgements were taken, %d refused; want all refused",
			ack.GetAcked(), len(ack.GetErrors()))
	}
	consume(20)

	if r := n.reset(&nodev1.ResetGroupRequest{
		To: &nodev1.ResetGroupRequest_End{End: true}, Partitions: []uint32{1},
	}); len(r) != 1 || r[0].GetPartition() != 1 || r[0].GetSkipped() != 10 {
		t.Errorf("partition 1 to the end: %v", r)
	}
	if r := n.reset(&nodev1.ResetGroupRequest{To: &nodev1.ResetGroupRequest_Offset{Offset: 8}}); r[0].GetTo() != 8 ||
		r[1].GetAgain() != 2 {
		t.Errorf("to offset 8: %v", r)
	}
	consume(4)
	c.nodes["a"].fill(2, 10)
	l, err := n.store.Log(cluster.PartitionID{Topic: id})
	c.ok(err)
	second, err := l.Read(10, 1, 1)
	c.ok(err)
	n.reset(&nodev1.ResetGroupRequest{
		To: &nodev1.ResetGroupRequest_Time{Time: timestamppb.New(time.UnixMilli(second[0].Time))},
	})
	consume(20)
	for _, r := range n.reset(&nodev1.ResetGroupRequest{To: &nodev1.ResetGroupRequest_Offset{Offset: 21}}) {
		if r.GetReason() != "INVALID" {
			t.Errorf("beyond the end: %v", r)
		}
	}
	c.node("b", cluster.NodeDead)
	if r := n.reset(&nodev1.ResetGroupRequest{To: start}); r[0].GetReason() != "" || r[1].GetReason() != "NO_LEADER" {
		t.Errorf("with a dead owner: %v", r)
	}
}

// A position that is reset during a freeze would not reach the new owner.
func TestResetWaitsForAFreeze(t *testing.T) {
	n, p := oneNode(t)
	token := store.FreezeToken{MoveID: 1, Handoff: 1}
	n.c.ok(n.store.Freeze(t.Context(), p, token))
	req := &nodev1.ResetGroupRequest{
		Group: "g", OwnedTopicId: uint64(p.Topic), Partitions: []uint32{0},
		To: &nodev1.ResetGroupRequest_Start{Start: true},
	}
	resp, err := n.svc.Groups().ResetGroup(t.Context(), req)
	n.c.ok(err)
	if r := resp.GetPartitions()[0]; r.GetReason() != "FROZEN" {
		t.Errorf("the owner says %v, want FROZEN", r)
	}
	time.AfterFunc(2*resetRetry, func() { _ = n.store.Thaw(p, token) })
	if r := n.reset(&nodev1.ResetGroupRequest{To: req.To}); r[0].GetReason() != "" || !r[0].GetCreated() {
		t.Errorf("after the freeze: %v", r)
	}
}

// An acknowledgement that is applied before a reset and committed after it must not undo the reset.
func TestResetIsNotUndone(t *testing.T) {
	n, p := oneNode(t)
	n.fill(1, 5)
	got := n.consume(&nodev1.ConsumeRequest{Topic: "orders"}).GetRecords()
	o, err := n.svc.owned.get(p)
	n.c.ok(err)
	g, err := o.group("g", false, n.svc.cfg)
	n.c.ok(err)
	for _, r := range got {
		receipt, err := parseReceipt(r.GetReceipt())
		n.c.ok(err)
		if s := g.mu.res.ack(receipt.offset, receipt.nonce); s != settled {
			t.Fatalf("acknowledgement of %d: %v", r.GetOffset(), s)
		}
	}
	n.reset(&nodev1.ResetGroupRequest{To: &nodev1.ResetGroupRequest_Start{Start: true}})
	if err := g.commit(o.log); cluster.ReasonOf(err) != cluster.ReasonStaleReceipt {
		t.Errorf("got %v, want STALE_RECEIPT", err)
	}
	if off, _, _ := o.log.Position("g"); off != 0 {
		t.Errorf("the group is at %d, want 0", off)
	}
}

// A waiting consumer receives the records that a reset makes available again.
func TestResetWakesConsumers(t *testing.T) {
	n, p := oneNode(t)
	n.fill(1, 5)
	n.reset(&nodev1.ResetGroupRequest{To: &nodev1.ResetGroupRequest_End{End: true}})
	began, got := time.Now(), make(chan int)
	go func() {
		got <- len(n.consume(&nodev1.ConsumeRequest{
			Topic: "orders", Wait: durationpb.New(MaxConsumeWait),
		}).GetRecords())
	}()
	o, err := n.svc.owned.get(p)
	n.c.ok(err)
	eventually.Holds(t, "a consumer that waits", func() bool {
		g, err := o.group("g", false, n.svc.cfg)
		n.c.ok(err)
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.mu.back != nil
	})
	n.reset(&nodev1.ResetGroupRequest{To: &nodev1.ResetGroupRequest_Start{Start: true}})
	if k, took := <-got, time.Since(began); k != 5 || took > MaxConsumeWait*2/3 {
		t.Errorf("%d records after %s, want 5 at once", k, took)
	}
}
