package dataplane

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// delayedNode is a node without a server, for tests in virtual time. The node owns the only partition of "orders".
type delayedNode struct {
	*testNode
	p cluster.PartitionID
	// delay is the duration of each append.
	delay time.Duration
}

type delayedLog struct {
	Log
	delay time.Duration
}

func (l delayedLog) Append(ctx context.Context, records []store.Record) (cluster.Offset, error) {
	wait(ctx, nil, time.Now().Add(l.delay))
	return l.Log.Append(ctx, records)
}

func newDelayedNode(t *testing.T, delay time.Duration) *delayedNode {
	c := newCluster(t, DefaultConfig())
	n := &testNode{c: c, id: "a", fs: vfs.NewMem(), free: 1 << 40}
	var err error
	n.store, err = partitionlog.Open(partitionlog.Options{Dir: "logs", FS: n.fs, RetentionInterval: -1})
	c.ok(err)
	c.nodes["a"] = n
	c.apply(cluster.Change{Node: &cluster.Node{ID: "a", Address: "a:1", Status: cluster.NodeAlive}})
	o := &delayedNode{testNode: n, delay: delay}
	n.wrapLog = func(l Log) Log { return delayedLog{l, delay} }
	n.start()
	t.Cleanup(func() {
		n.shutDown()
		c.ok(n.store.Shutdown())
	})
	o.p = cluster.PartitionID{Topic: c.topic("orders", "a")}
	return o
}

// send produces one record, and returns whether the record was queued and how long the request took.
func (o *delayedNode) send(key, value string, queueOnly bool) (queued bool, took time.Duration) {
	began, records := time.Now(), []store.Record{{Key: []byte(key), Value: []byte(value)}}
	queued, err := o.svc.accept(o.c.t.Context(), o.p.Topic, records, "", queueOnly)
	if err != nil {
		o.c.t.Error(err)
	}
	return queued, time.Since(began)
}

func TestBusyProducersReturnToDirectAppends(t *testing.T) {
	for _, producers := range []int{1, 8} {
		for _, delay := range []time.Duration{time.Millisecond, 80 * time.Millisecond} {
			t.Run(fmt.Sprint(producers, "/", delay), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { produceThroughFreezes(t, newDelayedNode(t, delay), producers) })
			})
		}
	}
}

func produceThroughFreezes(t *testing.T, o *delayedNode, producers int) {
	var queued atomic.Int64
	var running sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	sent := make([][]string, producers)
	for k := range sent {
		running.Go(func() {
			for wait(ctx, nil, time.Now().Add(3*time.Millisecond+time.Duration(k)*100*time.Microsecond)) {
				value := fmt.Sprint(k, "-", len(sent[k]))
				sent[k] = append(sent[k], value)
				if wasQueued, _ := o.send(fmt.Sprint(k), value, false); wasQueued {
					queued.Add(1)
				}
			}
		})
	}
	for move := range cluster.MoveID(2) {
		token := store.FreezeToken{MoveID: move + 1, Handoff: 1}
		o.c.ok(o.store.Freeze(t.Context(), o.p, token))
		<-time.After(200 * time.Millisecond)
		o.c.ok(o.store.Thaw(o.p, token))
		<-time.After(time.Second + rejoinAfter*o.delay)
		if queued.Swap(0) == 0 {
			t.Error("the freeze queued nothing")
		}
		<-time.After(200 * time.Millisecond)
		if n := queued.Load(); n > 0 {
			t.Errorf("%d requests were queued long after the freeze", n)
		}
	}
	stop()
	running.Wait()
	o.delivers()
	for k, want := range sent {
		prefix := fmt.Sprint(k, "-")
		got := slices.DeleteFunc(o.values(o.p), func(v string) bool { return !strings.HasPrefix(v, prefix) })
		if !slices.Equal(got, want) {
			t.Errorf("key %d has the records %v, want %d in order", k, got, len(want))
		}
	}
}

func TestADeliveredQueueDelaysNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newDelayedNode(t, 0)
		o.send("k", "1", true)
		<-time.After(lingerTime / 2)
		if queued, took := o.send("k", "2", false); queued || took > 0 {
			t.Errorf("while the worker lingers, a request takes %s; queued: %t", took, queued)
		}
	})
}

// refill keeps the queue alive for rejoinAfter deliveries, and returns while the last record is still queued.
func (o *delayedNode) refill() {
	for range rejoinAfter {
		o.send("k", "refill", true)
		for records := uint64(1); records > 0; records, _ = o.svc.Depth() {
			<-time.After(time.Millisecond)
		}
	}
	o.send("k", "refill", true)
}

// queuesAfter checks that a request is queued after the given wait.
func (o *delayedNode) queuesAfter(want time.Duration, when string) {
	o.c.t.Helper()
	if queued, took := o.send("k", when, false); !queued || (took-want).Abs() > queuePoll {
		o.c.t.Errorf("%s, a request takes %s, want %s; queued: %t", when, took, want, queued)
	}
}

func TestASlowOwnerDelaysFewRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newDelayedNode(t, rejoinBackoff*3/4/rejoinAfter) // a refill takes three quarters of the first backoff
		for i, want := range []time.Duration{rejoinTimeout, 0, rejoinTimeout, 0, 0, rejoinTimeout} {
			o.refill()
			o.queuesAfter(want, fmt.Sprint("after refill ", i))
		}
	})
}

func TestARequestThatEndsInTheWaitStoresNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newDelayedNode(t, rejoinTimeout)
		o.refill()
		ctx, cancel := context.WithTimeout(t.Context(), rejoinTimeout/2)
		defer cancel()
		err := o.svc.Produce(ctx, o.p.Topic, []store.Record{{Value: []byte("cancelled")}})
		o.delivers()
		if got := o.values(o.p); err == nil || slices.Contains(got, "cancelled") {
			t.Errorf("the request returned %v, and the log has %v", err, got)
		}
	})
}

func TestNoRequestWaitsWithoutNeed(t *testing.T) {
	const delay = 10 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		o := newDelayedNode(t, delay)
		o.send("k", "first", true)
		o.queuesAfter(0, "behind a new queue")
		o.refill()
		for range 3 {
			o.send("k", strings.Repeat("x", batchBytes/2), true)
		}
		o.queuesAfter(0, "behind a long queue")
		o.delivers()
		o.refill()
		o.c.ok(o.store.Freeze(t.Context(), o.p, store.FreezeToken{MoveID: 1, Handoff: 1}))
		o.queuesAfter(lingerTime+delay, "until the worker discovers a freeze")
		o.queuesAfter(0, "in a freeze")
	})
}
