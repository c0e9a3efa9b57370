package clients_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/client"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// TestProducerAndConsumer checks that each record gets its own result, that keys keep their order, and that
// acknowledged records are not redelivered.
func TestProducerAndConsumer(t *testing.T) {
	t.Parallel()
	for i := range 5 { // the first records race with the opening of a new topic's partitions
		produceAndConsume(t, fmt.Sprintf("flow-%d", i))
	}
}

func produceAndConsume(t *testing.T, flow string) {
	ctx := within(t, time.Minute)
	c := dial(t, client.Options{})
	create(t, c, flow, 3)
	const keys, each = 8, 1000
	p := c.Producer(flow, client.ProducerOptions{Buffer: 64 << 10}) // small enough to make Send block
	var wg sync.WaitGroup
	for k := range keys {
		wg.Go(func() {
			for i := range each {
				if _, err := p.Send(ctx, fmt.Append(nil, k), fmt.Append(nil, i)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wrong, err := p.Send(ctx, bytes.Repeat([]byte("k"), 1<<16+1), nil)
	must.OK(t, err)
	wg.Wait()
	if err := p.Flush(ctx); client.ReasonOf(err) != planev1.ErrorReason_ERROR_REASON_INVALID {
		t.Errorf("flush: %v, want the refusal of one record", err)
	}
	<-wrong.Done()
	if client.ReasonOf(wrong.Err()) != planev1.ErrorReason_ERROR_REASON_INVALID {
		t.Errorf("a key that is too long: %v", wrong.Err())
	}
	must.OK(t, p.Close(ctx))
	if _, err := p.Send(ctx, nil, nil); !errors.Is(err, client.ErrClosed) {
		t.Errorf("send after close: %v", err)
	}

	k := c.Consumer(flow, client.ConsumerOptions{Group: "g", Ahead: 500})
	next := map[string]int{}
	for range keys * each {
		m, err := k.Next(ctx)
		must.OK(t, err)
		if got, want := string(m.Value), fmt.Sprint(next[string(m.Key)]); got != want {
			t.Fatalf("key %s: record %s, want %s", m.Key, got, want)
		}
		next[string(m.Key)]++
		m.Ack()
	}
	must.OK(t, k.Close(ctx))
	res, err := c.Data().Consume(ctx, &nodev1.ConsumeRequest{
		Topic: flow, Group: "g", Wait: durationpb.New(1500 * time.Millisecond),
	})
	must.OK(t, err)
	if n := len(res.GetRecords()); n > 0 {
		t.Errorf("%d records came again", n)
	}
}

// TestConsumerExtendsReservations checks that a consumer holds a record beyond the visibility timeout, and releases it
// on Close.
func TestConsumerExtendsReservations(t *testing.T) {
	t.Parallel()
	ctx := within(t, time.Minute)
	c := dial(t, client.Options{})
	create(t, c, "slow", 1)
	_, err := c.Data().Produce(ctx, &nodev1.ProduceRequest{
		Topic: "slow", Records: []*nodev1.ProduceRecord{{Value: []byte("x")}},
	})
	must.OK(t, err)
	k := c.Consumer("slow", client.ConsumerOptions{Group: "g", Visibility: 2 * time.Second})
	_, err = k.Next(ctx)
	must.OK(t, err)
	others := func(wait time.Duration) int {
		res, err := c.Data().Consume(ctx, &nodev1.ConsumeRequest{Topic: "slow", Group: "g", Wait: durationpb.New(wait)})
		must.OK(t, err)
		return len(res.GetRecords())
	}
	if n := others(5 * time.Second); n != 0 {
		t.Errorf("%d records went to others while they were worked on", n)
	}
	must.OK(t, k.Close(ctx))
	if n := others(20 * time.Second); n != 1 {
		t.Errorf("%d records came again after the close, want 1", n)
	}
	if _, err := k.Next(ctx); !errors.Is(err, client.ErrClosed) {
		t.Errorf("next after close: %v", err)
	}
}

// TestConsumerOfMissingTopic checks that a missing topic is an immediate error.
func TestConsumerOfMissingTopic(t *testing.T) {
	ctx := within(t, 20*time.Second)
	k := dial(t, client.Options{}).Consumer("nothing", client.ConsumerOptions{Group: "g"})
	if _, err := k.Next(ctx); client.ReasonOf(err) != planev1.ErrorReason_ERROR_REASON_NOT_FOUND {
		t.Errorf("%v", err)
	}
	must.OK(t, k.Close(context.WithoutCancel(ctx)))
}

// TestConcurrentProducesAreBatched checks that calls made while a request is in flight are batched, and that a refused
// record fails only its own call.
func TestConcurrentProducesAreBatched(t *testing.T) {
	ctx := within(t, time.Minute)
	c := dial(t, client.Options{})
	create(t, c, "together", 1)

	// Hold the first request until the second arrives. The client must not wait for the first indefinitely.
	var requests atomic.Int64
	second := make(chan struct{})
	p := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: live.cluster.Agents[0].Address})
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch requests.Add(1) {
		case 1:
			<-second
		case 2:
			close(second)
		}
		p.ServeHTTP(w, r)
	}))
	defer slow.Close()
	k := dial(t, client.Options{Agents: []string{strings.TrimPrefix(slow.URL, "http://")}})
	produce := func(key []byte, value string) error {
		res, err := k.Data().Produce(ctx, &nodev1.ProduceRequest{
			Topic: "together", Records: []*nodev1.ProduceRecord{{Key: key, Value: []byte(value)}},
		})
		if err == nil && res.GetAccepted() != 1 {
			return fmt.Errorf("%d accepted, want 1", res.GetAccepted())
		}
		return err
	}
	const calls = 100
	round := func(name string, keyOf func(i int) []byte, wrong int) {
		var wg sync.WaitGroup
		for i := range calls {
			wg.Go(func() {
				err := produce(keyOf(i), fmt.Sprint(name, i))
				if i == wrong && client.ReasonOf(err) != planev1.ErrorReason_ERROR_REASON_INVALID {
					t.Errorf("a key that is too long: %v", err)
				}
				if i != wrong && err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	}
	round("a", func(int) []byte { return nil }, -1)
	if n := requests.Load(); n > calls/2 {
		t.Errorf("%d requests for %d calls", n, calls)
	}
	long := bytes.Repeat([]byte("k"), 1<<16+1)
	round("b", func(i int) []byte {
		if i == 50 {
			return long
		}
		return nil
	}, 50)

	got := map[string]bool{}
	for len(got) < 2*calls-1 {
		res, err := c.Data().Consume(ctx, &nodev1.ConsumeRequest{
			Topic: "together", Group: "g", MaxRecords: 1000, Wait: durationpb.New(time.Second),
		})
		must.OK(t, err)
		for _, r := range res.GetRecords() {
			got[string(r.GetValue())] = true
		}
	}
}
