package dataplane

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// reserve consumes records of "orders" with a reservation that outlasts the test.
func (n *testNode) reserve(records uint32) *nodev1.ConsumeResponse {
	n.c.t.Helper()
	return n.consume(&nodev1.ConsumeRequest{
		Topic: "orders", MaxRecords: records, VisibilityTimeout: durationpb.New(time.Hour),
	})
}

func TestOneUnacknowledgedRecordDoesNotStallTheGroup(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxReservations = 10
	c := newCluster(t, cfg, "a")
	c.topic("orders", "a")
	a := c.nodes["a"]
	a.fill(1, 100)
	a.ack(receiptsOf(a.reserve(3).GetRecords())[:2])
	wantBlocking := func(stalled bool) {
		t.Helper()
		list, err := a.svc.Groups().ListGroups(t.Context(), &nodev1.ListGroupsRequest{Topic: "orders"})
		c.ok(err)
		if b := list.GetGroups()[0].GetBlocking(); len(b) != 1 || b[0].GetOffset() != 2 ||
			b[0].GetStalled() != stalled {
			t.Fatalf("blocking records: %v", b)
		}
	}
	for range 8 {
		records := a.reserve(100).GetRecords()
		if len(records) != 9 {
			t.Fatalf("%d records, want 9", len(records))
		}
		a.ack(receiptsOf(records))
	}
	wantBlocking(false)
	a.reserve(100)
	if got := a.reserve(100); got.GetReserved() != 10 ||
		!strings.Contains(strings.Join(got.GetUnavailable(), ""), "offset 2") {
		t.Fatalf("at the limit: %v", got)
	}
	wantBlocking(true)
}

func TestRecordsOfALateAnswerAreReleased(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b")
	c.topic("orders", "b")
	a, b := c.nodes["a"], c.nodes["b"]
	b.fill(1, 5)
	reserved := make(chan struct{})
	hung, resume := context.WithCancel(t.Context())
	defer resume()
	var once sync.Once
	b.handler.Lock()
	inner := b.handler.Handler
	b.handler.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := httptest.NewRecorder()
		inner.ServeHTTP(answer, r)
		if strings.HasSuffix(r.URL.Path, "/ConsumeOwned") {
			once.Do(func() { close(reserved) })
			<-hung.Done()
		}
		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w)
	})
	b.handler.Unlock()
	if got := a.reserve(5); len(got.GetUnavailable()) != 1 {
		t.Fatalf("while the owner hangs: %v", got)
	}
	<-reserved
	resume()
	var records []*nodev1.ConsumedRecord
	eventually.Holds(t, "the records are released", func() bool {
		records = append(records, b.reserve(5).GetRecords()...)
		return len(records) == 5
	})
	if n := records[0].GetDeliveryCount(); n != 1 {
		t.Errorf("delivery count %d on the first real delivery", n)
	}
}

func TestDeliveryCountGrowsWithEachRedelivery(t *testing.T) {
	a, _ := oneNode(t)
	a.fill(1, 1)
	for want := uint32(1); want <= 3; want++ {
		records := a.reserve(1).GetRecords()
		if len(records) != 1 || records[0].GetDeliveryCount() != want {
			t.Fatalf("delivery %d: %v", want, records)
		}
		_, _, err := a.svc.settleOwned(t.Context(), receiptsOf(records), a.svc.extendBy(-time.Second))
		a.c.ok(err)
	}
}

func TestInvalidKeyedRequestIsNotHeldForKeyOrder(t *testing.T) {
	a, p := oneNode(t)
	a.c.ok(a.store.Freeze(t.Context(), p, store.FreezeToken{MoveID: 1}))
	a.produce("orders", []byte("k"), "queued")
	a.accept = func() error { return cluster.Errorf(cluster.ReasonBlocked, "draining") }
	ctx, cancel := context.WithTimeout(t.Context(), keyOrderTimeout-time.Second)
	defer cancel()
	_, err := a.client.Produce(ctx, &nodev1.ProduceRequest{
		Topic: "orders", Records: []*nodev1.ProduceRecord{
			{Key: []byte("k"), Value: make([]byte, cluster.MaxRecordBytes)},
		},
	})
	wantReason(t, err, cluster.ReasonInvalid, "records[0]")
}

func TestNewGroupOnManyPartitionsIsCreatedOverSeveralRounds(t *testing.T) {
	const partitions = 3 * parallel
	c := newCluster(t, DefaultConfig(), "a")
	req := &nodev1.ConsumeOwnedRequest{Group: "g"}
	req.TopicId = uint64(c.topic("orders", slices.Repeat([]string{"a"}, partitions)...))
	for i := range uint32(partitions) {
		req.Indexes = append(req.Indexes, i)
	}
	var elapsed atomic.Int64 // a slow host: each clock reading takes half the budget
	op := newOwnedPartitions(c.cfg, Deps{Logs: c.nodes["a"].svc.deps.Logs, Now: func() time.Time {
		return time.Unix(0, elapsed.Add(int64(createGroupBudget/2)))
	}}, &Stats{})
	for _, postponed := range []int{2 * parallel, parallel, 0} {
		resp, _, err := op.round(t.Context(), req, budget{})
		if err != nil || len(resp.GetProblems()) != postponed {
			t.Fatalf("%d partitions postponed, want %d: %v", len(resp.GetProblems()), postponed, err)
		}
	}
}
