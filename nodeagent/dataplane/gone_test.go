package dataplane

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
)

// hang makes the node accept requests without responding, like a stopped process, until the returned function is
// called.
func (n *testNode) hang() func() {
	release, _ := n.hangAndCount()
	return release
}

// hangAndCount also counts the requests that hang.
func (n *testNode) hangAndCount() (func(), *atomic.Int64) {
	asked := &atomic.Int64{}
	release := make(chan struct{})
	n.handler.Lock()
	answering := n.handler.Handler
	n.handler.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		select {
		case <-r.Context().Done():
		case <-release:
		}
		panic(http.ErrAbortHandler)
	})
	n.handler.Unlock()
	return func() {
		n.handler.Lock()
		n.handler.Handler = answering
		n.handler.Unlock()
		close(release)
	}, asked
}

// An unresponsive owner delays other owners' records only once, by a second. Its own records arrive soon after it
// recovers.
func TestOwnerThatHangsDelaysOthersOnce(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b", "c")
	c.topic("orders", "b", "c")
	c.nodes["a"].fill(2, 20)
	answer := c.nodes["b"].hang()
	var slow []time.Duration
	for got := 0; got < 20; {
		begun := time.Now()
		resp := c.nodes["a"].consume(&nodev1.ConsumeRequest{
			Topic: "orders", MaxRecords: 1, Wait: durationpb.New(5 * time.Second),
		})
		got += len(resp.GetRecords())
		if d := time.Since(begun); d > 500*time.Millisecond {
			slow = append(slow, d)
		}
	}
	if len(slow) > 1 || (len(slow) == 1 && slow[0] > 3*time.Second/2) {
		t.Errorf("slow requests for the records of the owner that answers: %v; want one of a second", slow)
	}
	waiting := make(chan time.Time, 1)
	go func() {
		resp, err := c.nodes["a"].client.Consume(context.Background(), &nodev1.ConsumeRequest{
			Topic: "orders", Group: "g", Wait: durationpb.New(20 * time.Second),
		})
		if err != nil || len(resp.GetRecords()) == 0 {
			t.Errorf("%d records, %v", len(resp.GetRecords()), err)
		}
		waiting <- time.Now()
	}()
	begun := time.Now()
	answer()
	if d := (<-waiting).Sub(begun); d > 4*time.Second {
		t.Errorf("the owner's records came %s after it answered again", d)
	}
}

// Records reserved for a client that has disconnected are immediately available to the next consumer.
func TestDisconnectedConsumerReleasesRecords(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b", "c")
	c.topic("orders", "a", "b", "c")
	for i := range uint32(2) {
		c.nodes["a"].produce("orders", keyFor(i, 3), numbered("r", 10)...)
	}
	c.nodes["a"].delivers()
	release, asked := c.nodes["c"].hangAndCount()
	defer release()
	// Ask the owners in the order a, b, c. The call then blocks on c until the client disconnects.
	turns.Store(2)
	peer := c.nodes["a"].svc.peers.at(c.nodes["c"].server.Listener.Addr().String())
	peer.mu.Lock()
	peer.mu.patience = time.Minute
	peer.mu.Unlock()
	ctx, leave := context.WithCancel(t.Context())
	left := make(chan struct{})
	go func() {
		defer close(left)
		resp, err := c.nodes["a"].client.Consume(ctx,
			&nodev1.ConsumeRequest{Topic: "orders", Group: "g", MaxRecords: 100,
				VisibilityTimeout: durationpb.New(time.Hour)})
		if err == nil {
			t.Errorf("an answer with %d records, want none", len(resp.GetRecords()))
		}
	}()
	eventually.Holds(t, "all is reserved", func() bool {
		return c.nodes["a"].svc.Stats.Consumed.Load()+c.nodes["b"].svc.Stats.Consumed.Load() == 20
	})
	// A response still in flight could not be released, so wait until c is asked, which happens after b has responded.
	eventually.Holds(t, "c is asked", func() bool { return asked.Load() > 0 })
	leave()
	<-left
	begun, got := time.Now(), 0
	for got < 20 && time.Since(begun) < 5*time.Second {
		got += len(c.nodes["b"].consume(&nodev1.ConsumeRequest{
			Topic: "orders", Wait: durationpb.New(time.Second),
		}).GetRecords())
	}
	if got != 20 {
		t.Errorf("%d of 20 records within %s after the client had gone", got, time.Since(begun))
	}
}
