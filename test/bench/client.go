package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	// clientMiB is the total size of the drained topic.
	clientMiB = 2048
	// clientDrains is the number of drains of each kind.
	clientDrains = 3
	// settled is the quiet time before each measurement.
	settled = time.Second
)

// clientLatencies holds client latencies from several measurement intervals.
type clientLatencies struct {
	produce []time.Duration // of all requests
	gaps    []time.Duration // the longest of each interval
}

func (f *clientLatencies) add(m harness.Measured) {
	f.produce, f.gaps = append(f.produce, m.Produce...), append(f.gaps, m.ConsumeGap)
}

// drainKind is a drain's rate limit, its goals and its results.
type drainKind struct {
	name string
	// rate limits what each of the two destinations copies, in bytes per second.
	rate         uint64
	produce, gap goal
	// Latencies without a move, during a bare copy of the same files at the same rate, and during the drain.
	still, bare, drain clientLatencies
	freezes            []time.Duration // the longest of each drain
	moves              int
	bytes              uint64
	took               time.Duration
}

// clients measures produce latency and the longest consumer gap while a node with a third of the data is drained. Each
// drain has two baselines, measured close to it because the machine's load varies: an equally long interval without a
// move, and a bare copy of the same files, which shows the cost that is due to the disk.
func clients(ctx context.Context, e *env, c *harness.Cluster) {
	t := must.Get(c.API.CreateTopic(ctx, "served", 9))
	must.Do(c.API.AwaitOpen(ctx, "served"))
	// Let the consumers work off the backlog first.
	ledger := harness.NewLedger()
	consuming, end := context.WithCancel(ctx)
	defer end()
	load := harness.NewLoad(ledger, c.AgentAddresses()[:2])
	defer load.WaitConsumers()
	defer end()
	for i := range 2 {
		load.Consume(consuming, "served", "bench", i)
	}
	fill(ctx, c, ledger, "served", clientMiB)
	must.Do(load.Drain(ctx))
	files := slices.Concat(segments(c.Process("agent-3"), t.GetTopicId(), 9)...)
	evict(files)
	limit := bare(ctx, e.dir, [][]string{files})
	e.log("the limit is %.0f MB/s", limit/1e6)
	for i := range 4 {
		load.Produce(ctx, harness.Producer{
			Topic: "served", Batch: 10, Size: 1024, Every: 20 * time.Millisecond, Start: i,
		})
	}
	defer load.StopProducers()
	kinds := []*drainKind{
		// The destinations share this machine.
		{name: "copies at a quarter of the limit", rate: uint64(limit / 4 / 2), produce: ratioAtMost(1.1),
			gap: ratioAtMost(1)},
		{name: "unthrottled", produce: reported, gap: ratioAtMost(1)},
	}
	node := 3
	for range clientDrains {
		for _, k := range kinds {
			e.log("%s, of agent-%d", k.name, node)
			e.drainOnce(ctx, c, ledger, node, k)
			node++
		}
	}
	for _, k := range kinds {
		e.addFelt(k)
	}
}

// drainOnce measures one drain and its two baselines, and then replaces the drained node.
func (e *env) drainOnce(ctx context.Context, c *harness.Cluster, ledger *harness.Ledger, node int, k *drainKind) {
	leaving, next := fmt.Sprintf("agent-%d", node), fmt.Sprintf("agent-%d", node+1)
	before := must.Get(c.API.Assignments(ctx, "served"))
	part := func(name string, f *clientLatencies, fn func()) {
		backoff.Sleep(ctx, settled)
		stop := e.profile(ctx, fmt.Sprintf("client-%s-%d", name, k.rate), c.Agents...)
		defer stop()
		ledger.Measure()
		defer func() { f.add(ledger.Measure()) }()
		fn()
	}
	files := segments(c.Process(leaving), before[0].GetPartition().GetTopicId(), len(before))
	evictAll(files)
	part("bare", &k.bare, func() {
		half := len(files) / 2
		paced(ctx, e.dir, [][]string{slices.Concat(files[:half]...), slices.Concat(files[half:]...)}, k.rate)
	})
	evictAll(files)
	part("drain", &k.drain, func() {
		began, paused := time.Now(), false
		must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{RebalancePaused: &paused, CopyRatePerNode: &k.rate}))
		decommission(ctx, c, leaving)
		k.took += time.Since(began)
	})
	history := must.Get(c.API.Moves(ctx, true))
	var longest time.Duration
	for _, r := range history.GetHistory() {
		if r.GetSource() == leaving && r.GetKind() == planev1.OutcomeKind_OUTCOME_KIND_FLIPPED {
			k.moves++
			k.bytes += r.GetStats().GetBytes()
			longest = max(longest, r.GetStats().GetFreeze().AsDuration())
		}
	}
	k.freezes = append(k.freezes, longest)
	replace(ctx, c, before, leaving, next)
	part("still", &k.still, func() { backoff.Sleep(ctx, k.took/time.Duration(len(k.freezes))) })
}

// replace adds a node and gives it the partitions that a drained node had.
func replace(ctx context.Context, c *harness.Cluster, before []*planev1.Assignment, left, next string) {
	var unlimited uint64
	must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{RebalancePaused: new(true), CopyRatePerNode: &unlimited}))
	must.Do(harness.Poll(ctx, left+" has left", func() error {
		members, err := c.API.Members(ctx)
		return errors.Join(err, harness.Check(members[left] == nil, "it is a member"))
	}))
	must.Do(c.Process(left).Kill())
	must.Get(c.AddAgent(ctx, next))
	for _, a := range before {
		if a.GetOwner() != left {
			continue
		}
		p := a.GetPartition()
		move := must.Get(c.API.StartMove(ctx, "served", p.GetIndex(), next))
		must.Do(ended(ctx, c, p.GetTopicId(), p.GetIndex(), move))
	}
}

func (e *env) addFelt(k *drainKind) {
	at := func(ds []time.Duration, q float64) float64 { return milli(harness.Quantile(ds, q)) }
	for _, row := range []struct {
		name string
		f    *clientLatencies
		g    goal
	}{{"in a drain", &k.drain, k.produce}, {"beside a bare copy", &k.bare, reported}} {
		note := fmt.Sprintf("against without; %d requests against %d; p50 %.1f against %.1f",
			len(row.f.produce), len(k.still.produce), at(row.f.produce, 0.5), at(k.still.produce, 0.5))
		if row.f == &k.drain {
			note += fmt.Sprintf("; %d moves at %.0f MB/s in all", k.moves, float64(k.bytes)/1e6/k.took.Seconds())
		}
		e.add(compared("produce p99 "+row.name+", "+k.name, at(row.f.produce, 0.99), at(k.still.produce, 0.99), "ms",
			row.g, note))
	}
	note := fmt.Sprintf("median of %d drains, the longest %.1f; against the gap without a move, the longest %.1f, "+
		"+ the longest freeze of %.1f; beside a bare copy %.1f",
		len(k.drain.gaps), at(k.drain.gaps, 1), at(k.still.gaps, 1), at(k.freezes, 0.5), at(k.bare.gaps, 0.5))
	e.add(compared("longest gap in consume in a drain, "+k.name, at(k.drain.gaps, 0.5),
		at(k.still.gaps, 0.5)+at(k.freezes, 0.5), "ms", k.gap, note))
}

// decommission drains a node and waits until it owns nothing.
func decommission(ctx context.Context, c *harness.Cluster, node string) {
	must.Get(harness.Call(ctx, c.API, harness.Clients.Decommission, &planev1.DecommissionRequest{Id: node}))
	must.Do(harness.Poll(ctx, node+" owns nothing", func() error {
		members, err := c.API.Members(ctx)
		if err == nil && members[node].GetOwned() > 0 {
			backoff.Sleep(ctx, 200*time.Millisecond) // each poll makes the leader scan all partitions
			err = fmt.Errorf("it owns %d", members[node].GetOwned())
		}
		return err
	}))
}
