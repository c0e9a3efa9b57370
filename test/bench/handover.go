package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	handoverConsumers = 8
	// longestHold is how long a consumer may take to acknowledge. handoverVisibility is short, so that a lost
	// acknowledgement shows as a redelivery within the run.
	longestHold        = 200 * time.Millisecond
	handoverVisibility = 3 * time.Second
)

// deliveries counts what consumers receive.
type deliveries struct {
	mu      sync.Mutex
	seen    map[uint64]bool
	again   int
	last    time.Time
	longest time.Duration
}

func (d *deliveries) add(records []*nodev1.ConsumedRecord) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range records {
		if d.seen[r.GetOffset()] {
			d.again++
		}
		d.seen[r.GetOffset()] = true
	}
	now := time.Now()
	d.longest, d.last = max(d.longest, now.Sub(d.last)), now
}

// takeLongestGap waits for a further delivery, and returns the longest gap since the previous call.
func (d *deliveries) takeLongestGap(ctx context.Context) (gap time.Duration) {
	since := time.Now()
	must.Do(harness.Poll(ctx, "records are delivered", func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		gap, d.longest = max(gap, d.longest), 0
		return harness.Check(d.last.After(since), "none is")
	}))
	return gap
}

// consume fetches records continuously, and acknowledges each batch after a random hold.
func (d *deliveries) consume(ctx context.Context, c *harness.Cluster, agent string, wg *sync.WaitGroup) {
	data := c.Data(agent)
	for ctx.Err() == nil {
		resp, err := data.Consume(ctx, &nodev1.ConsumeRequest{
			Topic: "moving", Group: "g", MaxRecords: 5, Wait: durationpb.New(time.Second),
			VisibilityTimeout: durationpb.New(handoverVisibility),
		})
		if err != nil || len(resp.GetRecords()) == 0 {
			continue
		}
		d.add(resp.GetRecords())
		ack := &nodev1.AckRequest{Topic: "moving"}
		for _, r := range resp.GetRecords() {
			ack.Receipts = append(ack.Receipts, r.GetReceipt())
		}
		wg.Go(func() {
			backoff.Sleep(ctx, rand.N(longestHold))
			_, _ = data.Ack(ctx, ack) // a failure shows as a redelivery
		})
		backoff.Sleep(ctx, 40*time.Millisecond)
	}
}

// handovers moves a log back and forth under consumers that have a backlog, against the previous release.
func handovers(ctx context.Context, e *env, _ *harness.Cluster) {
	type result struct {
		again, delivered int
		gaps, freezes    []float64
	}
	results := map[bool]*result{false: {}, true: {}}
	moves := (5*e.moves + e.runs - 1) / e.runs
	e.alternate(ctx, 2, func(c *harness.Cluster, current bool) {
		topic := must.Get(c.API.CreateTopic(ctx, "moving", 1))
		must.Do(c.API.AwaitOpen(ctx, "moving"))
		load := c.NewLoad(harness.NewLedger(), c.AgentAddresses())
		load.Produce(ctx, harness.Producer{Topic: "moving", Batch: 1000, Size: 16, Records: uint64(moves) * 10_000})
		load.WaitProducers()
		d, r := &deliveries{seen: map[uint64]bool{}}, results[current]
		var wg sync.WaitGroup
		consuming, stop := context.WithCancel(ctx)
		defer stop()
		for i := range handoverConsumers {
			wg.Go(func() { d.consume(consuming, c, c.Agents[i%len(c.Agents)].Address, &wg) })
		}
		for range moves {
			d.takeLongestGap(ctx)
			move := must.Get(start(ctx, c, "moving", 0, "agent-1", "agent-2"))
			must.Do(ended(ctx, c, topic.GetTopicId(), 0, move))
			r.gaps = append(r.gaps, milli(d.takeLongestGap(ctx)))
		}
		backoff.Sleep(ctx, handoverVisibility+time.Second)
		stop()
		wg.Wait()
		r.again, r.delivered = r.again+d.again, r.delivered+len(d.seen)
		for _, s := range stats(ctx, c, "moving") {
			r.freezes = append(r.freezes, milli(s.GetFreeze().AsDuration()))
		}
	})
	ours, previous := results[true], results[false]
	note := fmt.Sprintf("of %d in %d moves under %d consumers", ours.delivered, len(ours.gaps), handoverConsumers)
	if previous.delivered > 0 {
		note += fmt.Sprintf("; the previous release: %d of %d", previous.again, previous.delivered)
	}
	within10ms := goal{"<= +10 ms", func(r Row) bool { return r.Value <= *r.Against+10 }}
	e.add(row("records delivered twice in healthy moves", float64(ours.again), "records", valueAtMost(0), note),
		againstPrevious("a move's longest gap in consuming, p50", ours.gaps, previous.gaps, "ms", within10ms),
		againstPrevious("freeze under consumers, p50", ours.freezes, previous.freezes, "ms", ratioAtMost(1.1)))
}
