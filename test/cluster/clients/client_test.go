package clients_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/client"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// TestLostReplyIsAppliedOnce checks that a mutation whose reply was lost is retried with its request id and returns the
// original result. A mutation without a request id is not retried.
func TestLostReplyIsAppliedOnce(t *testing.T) {
	ctx := within(t, 3*time.Minute)
	to := live.cluster.Controllers[0].Address
	create := newLossy(t, to, "/CreateTopic")
	c := dial(t, client.Options{Controllers: []string{create.address}, Patience: 20 * time.Second})
	res, err := c.Topics().CreateTopic(ctx, &planev1.CreateTopicRequest{Name: "once", Partitions: 2})
	must.OK(t, err)
	if res.GetTopic().GetName() != "once" || create.requests.Load() < 2 {
		t.Errorf("%v after %d requests, want the topic after a repetition", res, create.requests.Load())
	}
	_, err = c.Topics().CreateTopic(ctx, &planev1.CreateTopicRequest{Name: "once", Partitions: 2})
	if client.ReasonOf(err) != planev1.ErrorReason_ERROR_REASON_ALREADY_EXISTS {
		t.Errorf("another request for the same topic: %v", err)
	}

	transfer := newLossy(t, to, "/TransferLeadership")
	c = dial(t, client.Options{Controllers: []string{transfer.address}, Patience: 20 * time.Second})
	_, err = c.Cluster().TransferLeadership(ctx, &planev1.TransferLeadershipRequest{})
	if !errors.Is(err, client.ErrOutcomeUnknown) || transfer.requests.Load() != 1 {
		t.Errorf("%v after %d requests, want an unknown outcome after one", err, transfer.requests.Load())
	}
}

// TestUnreachableCluster checks that the error names each address, and is immediate unless Patience is set.
func TestUnreachableCluster(t *testing.T) {
	c := dial(t, client.Options{Controllers: []string{"127.0.0.1:1"}})
	var nobody *client.UnreachableError
	for what, call := range map[string]func(context.Context) error{
		"controller": func(ctx context.Context) error {
			_, err := c.Topics().ListTopics(ctx, &planev1.ListTopicsRequest{})
			return err
		},
		"agent": func(ctx context.Context) error {
			_, err := c.Data().Produce(ctx, &nodev1.ProduceRequest{Topic: "t"})
			return err
		},
	} {
		if err := call(within(t, 20*time.Second)); !errors.As(err, &nobody) ||
			nobody.Attempts[0].Address != "127.0.0.1:1" {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestWatchThroughAProxy checks that a watch misses no event when a proxy keeps closing its connections.
func TestWatchThroughAProxy(t *testing.T) {
	need.Slow(t)
	ctx := within(t, 3*time.Minute)
	c := dial(t, client.Options{})
	cutting := newLink(t, live.cluster.Controllers[1].Address, 300*time.Millisecond)
	var last uint64
	topics, resets, ended := map[uint64]string{}, 0, make(chan error, 1)
	cut := dial(t, client.Options{Controllers: []string{cutting.address}})
	watch := func() error {
		for e, err := range cut.WatchRoutes(ctx, client.WatchOptions{}) {
			if err != nil || e.Revision <= last {
				return fmt.Errorf("revision %d came after %d: %w", e.Revision, last, err)
			}
			last = e.Revision
			if e.Reset {
				resets++
				clear(topics)
			}
			for _, c := range e.Changes {
				delete(topics, c.GetTopicRemoved())
				if topic := c.GetTopic(); topic != nil {
					if topics[topic.GetTopicId()] = topic.GetName(); topic.GetName() == "proxied-end" {
						return nil
					}
				}
			}
		}
		return ctx.Err()
	}
	go func() { ended <- watch() }()
	for i := range 12 {
		name := fmt.Sprintf("proxied-%d", i)
		create(t, c, name, 1)
		if i%3 == 0 {
			_, err := c.Topics().DeleteTopic(ctx, &planev1.DeleteTopicRequest{Name: name})
			must.OK(t, err)
		}
		quiet(ctx, 150*time.Millisecond)
	}
	create(t, c, "proxied-end", 1)
	must.OK(t, <-ended)
	list, err := c.Topics().ListTopics(ctx, &planev1.ListTopicsRequest{})
	must.OK(t, err)
	want := map[uint64]string{}
	for _, topic := range list.GetTopics() {
		want[topic.GetTopicId()] = topic.GetName()
	}
	if resets != 1 || !maps.Equal(topics, want) {
		t.Errorf("after %d snapshots: folded %v, the cluster has %v", resets, topics, want)
	}
	if n := cutting.connections.Load(); n <= 5 {
		t.Errorf("%d connections: it was not cut", n)
	}
}

// quiet waits for d, for tests of idle streams.
func quiet(ctx context.Context, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	<-ctx.Done()
}

// TestWatchFromUnknownRevision checks that a watch from an unknown revision starts with a snapshot.
func TestWatchFromUnknownRevision(t *testing.T) {
	c := dial(t, client.Options{})
	for e, err := range c.WatchRoutes(within(t, 20*time.Second), client.WatchOptions{After: 1 << 60}) {
		must.OK(t, err)
		if !e.Reset || len(e.Changes) == 0 {
			t.Errorf("got %v, want a snapshot", e)
		}
		break
	}
}
