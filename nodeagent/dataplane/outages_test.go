package dataplane

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
)

// drivenQueue is an ingress queue whose deliveries run in virtual time. Node "sick" owns all partitions but the last.
type drivenQueue struct {
	t   *testing.T
	svc *Service
	id  cluster.TopicID
	now time.Time
}

const drivenPartitions = 6

func newDrivenQueue(t *testing.T) *drivenQueue {
	c := newCluster(t, DefaultConfig(), "a", "sick")
	q := &drivenQueue{t: t, now: time.Now(), id: c.topic("orders", "sick", "sick", "sick", "sick", "sick", "a")}
	deps, cfg := c.nodes["a"].svc.deps, DefaultConfig()
	deps.Now, deps.DB = func() time.Time { return q.now }, openDB(t, c.nodes["a"].fs, "driven")
	t.Cleanup(func() { c.ok(deps.DB.Close()) })
	cfg.BatchBytes = 1
	var err error
	q.svc, err = New(cfg, deps)
	c.ok(err)
	q.svc.Drive(func(cluster.PartitionID) {})
	return q
}

// deliver queues batches of keyed records for a partition, and returns how long their delivery takes if each append to
// the sick node fails after a delay.
func (q *drivenQueue) deliver(index uint32, batches int, failure error, delay time.Duration) time.Duration {
	q.t.Helper()
	for range batches {
		records := []*nodev1.ProduceRecord{{Key: keyFor(index, drivenPartitions)}}
		_, err := q.svc.produce(q.t.Context(), &nodev1.ProduceRequest{Topic: "orders", Records: records})
		if err != nil {
			q.t.Fatal(err)
		}
	}
	began, v := q.now, q.svc.Delivery(cluster.PartitionID{Topic: q.id, Index: index})
	for q.now.Sub(began) < time.Hour {
		switch s, sent := v.Next(), q.now; {
		case s.Kind == StepIdle:
			return q.now.Sub(began)
		case s.Kind != StepAppend:
			q.now = s.Until
		case s.Route.Owner == "sick":
			q.now = q.now.Add(delay)
			v.Ended(s, failure, sent)
		default:
			v.Ended(s, nil, sent)
		}
	}
	q.t.Fatal("the queue is not empty after an hour")
	return 0
}

func TestQueueEmptiesWhileAnOwnerStaysSick(t *testing.T) {
	for name, fault := range map[string]struct {
		err   error
		delay time.Duration
	}{
		"hangs":          {context.DeadlineExceeded, 5 * time.Second},
		"refuses":        {cluster.Blocked("disk full", "the disk is full"), 0},
		"stays at limit": {cluster.Errorf(cluster.ReasonLimit, "too many appends wait"), 0},
	} {
		t.Run(name, func(t *testing.T) {
			q := newDrivenQueue(t)
			if took := q.deliver(0, 200, fault.err, fault.delay); took < keyOrderTimeout || took > 40*time.Second {
				t.Errorf("the first backlog took %s, want a little more than %s", took, keyOrderTimeout)
			}
			for index := range uint32(2) {
				if took := q.deliver(index, 1, fault.err, fault.delay); took > fault.delay+time.Second {
					t.Errorf("a later record for partition %d took %s, want one try", index, took)
				}
			}
		})
	}
}

func TestKeysWaitAgainAfterAnOutage(t *testing.T) {
	damaged := cluster.Errorf(cluster.ReasonCorrupt, "damaged")
	frozen := cluster.Errorf(cluster.ReasonFrozen, "frozen")
	for name, tc := range map[string]struct {
		first, second error
		between       func(*drivenQueue)
	}{
		"an acknowledgement": {damaged, damaged, func(q *drivenQueue) { q.deliver(2, 1, nil, 0) }},
		"no traffic":         {damaged, damaged, func(q *drivenQueue) { q.now = q.now.Add(time.Minute) }},
		"another fault":      {damaged, context.DeadlineExceeded, func(*drivenQueue) {}},
		"successive freezes": {frozen, frozen, func(*drivenQueue) {}},
	} {
		t.Run(name, func(t *testing.T) {
			q := newDrivenQueue(t)
			q.deliver(0, 1, tc.first, time.Second)
			tc.between(q)
			if took := q.deliver(1, 1, tc.second, time.Second); took < keyOrderTimeout {
				t.Errorf("a keyed record was rerouted after %s", took)
			}
		})
	}
}

// A slow consume opens the owner's circuit breaker without any failed append, so the outage keeps its reason.
func TestKeysOutlastABriefHangBesideADamagedPartition(t *testing.T) {
	q := newDrivenQueue(t)
	q.now = q.now.Add(-keyOrderTimeout) // the circuit breaker uses the real clock
	q.deliver(0, 1, cluster.Errorf(cluster.ReasonCorrupt, "damaged"), 0)
	healthy := cluster.PartitionID{Topic: q.id, Index: 1}
	route, _ := q.svc.router.Route(healthy)
	q.svc.peers.at(route.Address).trip(context.DeadlineExceeded)

	s := q.svc.direct.d.situationOf(healthy, retryState{})
	s.keyed = true
	if next, _ := decide(retryState{}, s, q.svc.cfg.RerouteAfter); next.action != actWait {
		t.Errorf("the action for keyed records of the healthy partition is %v, want %v", next.action, actWait)
	}
}

func TestProducersDoNotWaitForAHungOwner(t *testing.T) {
	q := newDrivenQueue(t)
	other := cluster.PartitionID{Topic: q.id, Index: 1}
	q.deliver(0, 1, context.DeadlineExceeded, 5*time.Second)
	if _, direct := q.svc.direct.route(other); direct {
		t.Error("records are appended directly at an owner whose appends hang")
	}
	q.deliver(0, 1, nil, 0)
	if _, direct := q.svc.direct.route(other); !direct {
		t.Error("records are still queued after the owner has recovered")
	}
}

// An owner with a hung disk answers every request that needs no disk.
func TestConsumersSkipAnOwnerThatAnswersOnlyProbes(t *testing.T) {
	cfg := DefaultConfig()
	cfg.RequestTimeout = time.Minute
	c := newCluster(t, cfg, "a", "sick")
	c.topic("orders", "a", "sick")
	a, sick := c.nodes["a"], c.nodes["sick"]
	a.fill(2, 1)
	var hung atomic.Int64
	repaired := make(chan struct{})
	repair := sync.OnceFunc(func() { close(repaired) })
	defer repair()
	sick.handler.Lock()
	next := sick.handler.Handler
	sick.handler.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if bytes.Contains(body, []byte("readers")) {
			hung.Add(1)
			<-repaired
		}
		next.ServeHTTP(w, r)
	})
	sick.handler.Unlock()
	consume := func() int {
		return len(a.consume(&nodev1.ConsumeRequest{Topic: "orders", Group: "readers"}).GetRecords())
	}
	for range 3 {
		if got := consume(); got != 1 {
			t.Fatalf("%d records of the healthy partition, want 1", got)
		}
		a.svc.awaitRecovery(t.Context(), a.svc.peers.at(sick.server.Listener.Addr().String()))
		a.produce("orders", keyFor(0, 2), "next")
		a.delivers()
	}
	consume()
	if hung.Load() > 1 {
		t.Errorf("%d consumes waited for the sick owner, want one", hung.Load())
	}
	repair()
	eventually.Holds(t, "the repaired owner's record", func() bool { return consume() == 1 })
}
