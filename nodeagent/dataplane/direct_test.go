package dataplane

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// With healthy owners, an acknowledged record is already in its owner's log and never enters the queue.
func TestRecordsGoStraightToTheirOwner(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	id := c.topic("orders", "a", "b")
	for i, owner := range []string{"a", "b"} {
		p := cluster.PartitionID{Topic: id, Index: uint32(i)}
		want := numbered("r", 500)
		for n := 0; n < len(want); n += 50 {
			c.nodes["a"].produce("orders", keyFor(p.Index, 2), want[n:n+50]...)
			if diff := cmp.Diff(want[:n+50], c.nodes[owner].values(p)); diff != "" {
				t.Fatalf("partition %s differs from the acknowledged records (-want +got):\n%s", p, diff)
			}
		}
	}
	if got := &c.nodes["a"].svc.Stats; got.Accepted.Load() != 1000 || got.Delivered.Load() != 1000 ||
		got.Rerouted.Load() != 0 {
		t.Errorf("counts: %+v; want 1000 accepted and delivered, none rerouted", got)
	}
	in := c.nodes["a"].svc.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.mu.next != 1 {
		t.Errorf("the queue got %d entries", in.mu.next-1)
	}
}

// Records for writable partitions are appended directly, and only those for the frozen one are queued.
func TestOneRequestForManyPartitions(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	id := c.topic("orders", "a", "b", "b", "b")
	frozen, token := cluster.PartitionID{Topic: id, Index: 3}, store.FreezeToken{MoveID: 77, Handoff: 1}
	c.ok(c.nodes["b"].store.Freeze(t.Context(), frozen, token))
	req := &nodev1.ProduceRequest{Topic: "orders"}
	for i := range 40 {
		req.Records = append(req.Records, &nodev1.ProduceRecord{Key: keyFor(uint32(i%4), 4), Value: fmt.Append(nil, i)})
	}
	_, err := c.nodes["a"].client.Produce(t.Context(), req)
	c.ok(err)
	for i, owner := range []string{"a", "b", "b"} {
		if n := len(c.nodes[owner].values(cluster.PartitionID{Topic: id, Index: uint32(i)})); n < 10 {
			t.Errorf("partition %d has %d records, want 10", i, n)
		}
	}
	c.ok(c.nodes["b"].store.Thaw(frozen, token))
	c.nodes["a"].delivers()
	if got := &c.nodes["a"].svc.Stats; got.Accepted.Load() != 40 || got.Delivered.Load() != 40 ||
		got.Refused.Load() == 0 {
		t.Errorf("counts: %+v", got)
	}
}

// Records with one key stay in order while their partition is repeatedly frozen and thawed.
func TestDirectAppendDoesNotOvertakeTheQueue(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	p := cluster.PartitionID{Topic: c.topic("orders", "b")}
	a, b := c.nodes["a"], c.nodes["b"]
	want := numbered("r", 300)
	for i, v := range want {
		if i%10 != 3 {
			a.produce("orders", []byte("k"), v)
			continue
		}
		// Behind a backlog, the record could stay queued for the whole freeze and never be refused.
		eventually.Holds(t, "an idle queue", func() bool { return a.svc.in.idle(p) })
		refused := a.svc.Stats.Refused.Load()
		token := store.FreezeToken{MoveID: cluster.MoveID(i + 1), Handoff: 1}
		c.ok(b.store.Freeze(t.Context(), p, token))
		a.produce("orders", []byte("k"), v)
		if a.svc.Stats.Refused.Load() == refused {
			t.Fatalf("record %d did not meet the freeze: %+v", i, &a.svc.Stats)
		}
		c.ok(b.store.Thaw(p, token))
	}
	b.holds(p, want...)
}

// An owner that responds later than one lease may have been replaced, so the record is also queued.
func TestI10LateDirectAppendIsAlsoQueued(t *testing.T) {
	a, p := oneNode(t)
	var lease atomic.Int64
	a.svc.deps.LeaseTTL = func() time.Duration { return time.Duration(lease.Load()) }
	a.produce("orders", nil, "x")
	if records, _ := a.svc.Depth(); records != 1 {
		t.Errorf("%d records wait after a late acknowledgement, want 1", records)
	}
	lease.Store(int64(time.Minute))
	a.delivers()
	if got := a.values(p); len(got) < 2 {
		t.Errorf("the log has %v, want the record of each attempt", got)
	}
}

// Requests that arrive while an append is in flight share the next append.
func TestConcurrentProducesShareOneAppend(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	p := cluster.PartitionID{Topic: c.topic("orders", "b")}
	var appends atomic.Int64
	release := make(chan struct{})
	b := c.nodes["b"]
	b.handler.Lock()
	inner := b.handler.Handler
	b.handler.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/Append") && appends.Add(1) == 1 {
			<-release
		}
		inner.ServeHTTP(w, r)
	})
	b.handler.Unlock()
	var wg sync.WaitGroup
	wg.Go(func() { c.nodes["a"].produce("orders", nil, "first") })
	eventually.Holds(t, "an append in flight", func() bool { return appends.Load() == 1 })
	const others = 50
	for i := range others {
		wg.Go(func() { c.nodes["a"].produce("orders", nil, fmt.Sprint(i)) })
	}
	e := c.nodes["a"].svc.direct
	eventually.Holds(t, "the others waiting", func() bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		return len(e.pending["b"].calls) == others
	})
	close(release)
	wg.Wait()
	if n := appends.Load(); n != 2 {
		t.Errorf("%d appends for %d requests, want 2", n, others+1)
	}
	if n := len(b.values(p)); n != others+1 {
		t.Errorf("%d records, want %d", n, others+1)
	}
}
