package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// settled is the time between a change to the cluster and the next measurement.
const settled = time.Second

// drainKind is a way to drain, with one result per drain. Times are in milliseconds.
type drainKind struct {
	name     string
	disabled *bool // pacing_disabled
	goals    struct{ produce, gap goal }

	// p99 and gap are the producers' p99 and the longest consumer gap in a drain. The others are their baselines.
	p99, stillP99, gap, gapBudget []float64
	// rate is in MB/s, from the first target to the last flip.
	rate []float64
}

func newDrainKind(name string, disabled *bool, produce, gap goal) *drainKind {
	k := &drainKind{name: name, disabled: disabled}
	k.goals.produce, k.goals.gap = produce, gap
	return k
}

// clients measures produce latency and the longest consumer gap while a node with a third of the data is drained, until
// it has left. The baseline of each drain is an equally long interval without a move, measured right after it because
// the machine's load varies.
func clients(ctx context.Context, e *env, _ *harness.Cluster) {
	paced := newDrainKind("default", new(false), ratioAtMost(2), ratioAtMost(1))
	unpaced := newDrainKind("pacing disabled", new(true), reported, reported)
	e.drainUnderLoad(ctx, e.release, paced, unpaced)
	e.add(compared("copy rate in a drain", median(paced.rate), median(unpaced.rate), "MB/s", ratioAtLeast(0.25),
		"against pacing disabled"))
	if binary, ok := e.previousBinary(); ok {
		e.drainUnderLoad(ctx, binary,
			newDrainKind("previous release", nil, reported, reported))
	}
}

// drainUnderLoad alternates between the kinds of drain in a new cluster, and adds their rows.
func (e *env) drainUnderLoad(ctx context.Context, binary string, kinds ...*drainKind) {
	dir := must.Get(os.MkdirTemp(e.dir, "cluster"))
	c := e.cluster(ctx, harness.Options{Release: binary, Dir: dir}, 3)
	defer c.KillAll()
	must.Get(c.API.CreateTopic(ctx, "served", 9))
	must.Do(c.API.AwaitOpen(ctx, "served"))
	// Let the consumers work off the backlog first.
	ledger := harness.NewLedger()
	consuming, end := context.WithCancel(ctx)
	load := c.NewLoad(ledger, c.AgentAddresses()[:2])
	defer load.WaitConsumers()
	defer end()
	for i := range 2 {
		load.Consume(consuming, "served", "bench", i)
	}
	fill(ctx, c, ledger, "served", e.sizeMiB)
	must.Do(load.Drain(ctx))
	for i := range 4 {
		load.Produce(ctx, harness.Producer{
			Topic: "served", Batch: 10, Size: 1024, Every: 20 * time.Millisecond, Start: i,
		})
	}
	defer load.StopProducers()
	backoff.Sleep(ctx, 2*settled) // the agents' baselines must not be those of the fill
	node := 3
	for range e.runs {
		for _, k := range kinds {
			e.drainOnce(ctx, c, ledger, node, k)
			node++
		}
	}
	for _, k := range kinds {
		e.add(compared("produce p99 in a drain, "+k.name, median(k.p99), median(k.stillP99), "ms", k.goals.produce,
			fmt.Sprintf("against no drain; copying %.0f MB/s", median(k.rate))),
			compared("longest gap in consume in a drain, "+k.name, median(k.gap), median(k.gapBudget), "ms",
				k.goals.gap, "against the longest gap without a drain, plus the longest freeze"))
	}
}

// drainOnce measures one drain and its baseline, and replaces the drained node.
func (e *env) drainOnce(ctx context.Context, c *harness.Cluster, ledger *harness.Ledger, node int, k *drainKind) {
	leaving, next := fmt.Sprintf("agent-%d", node), fmt.Sprintf("agent-%d", node+1)
	before := must.Get(c.API.Assignments(ctx, "served"))
	measure := func(name string, fn func()) (p99, gap float64) {
		backoff.Sleep(ctx, settled)
		defer e.profile(ctx, fmt.Sprintf("client-%s-%s", name, leaving), c.Agents...)()
		ledger.Measure()
		fn()
		m := ledger.Measure()
		return milli(harness.Quantile(m.Produce, 0.99)), milli(m.ConsumeGap)
	}
	evictAll(segments(c.Process(leaving), before[0].GetPartition().GetTopicId(), len(before)))
	var took time.Duration
	p99, gap := measure("drain", func() {
		began := time.Now()
		must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{RebalancePaused: new(false), PacingDisabled: k.disabled}))
		decommission(ctx, c, leaving)
		must.Do(harness.Poll(ctx, leaving+" has left", func() error {
			backoff.Sleep(ctx, 200*time.Millisecond)
			members, err := c.API.Members(ctx)
			return errors.Join(err, harness.Check(members[leaving] == nil, "it is a member"))
		}))
		took = time.Since(began)
	})
	rate, freeze := drained(ctx, c, leaving)
	replace(ctx, c, before, leaving, next, k.disabled != nil)
	stillP99, stillGap := measure("still", func() { backoff.Sleep(ctx, took) })
	k.p99, k.stillP99, k.rate = append(k.p99, p99), append(k.stillP99, stillP99), append(k.rate, rate)
	k.gap, k.gapBudget = append(k.gap, gap), append(k.gapBudget, stillGap+milli(freeze))
	e.log("%s: %.1f s, %.0f MB/s, p99 %.1f ms against %.1f, gap %.1f ms against %.1f + %.1f", k.name, took.Seconds(),
		rate, p99, stillP99, gap, stillGap, milli(freeze))
}

// drained returns the copy rate in MB/s and the longest freeze of the moves from a node.
func drained(ctx context.Context, c *harness.Cluster, node string) (rate float64, freeze time.Duration) {
	var bytes uint64
	var times []time.Time
	for _, r := range must.Get(c.API.Moves(ctx, true)).GetHistory() {
		if r.GetSource() == node && r.GetKind() == planev1.OutcomeKind_OUTCOME_KIND_FLIPPED {
			bytes += r.GetStats().GetBytes()
			freeze = max(freeze, r.GetStats().GetFreeze().AsDuration())
			times = append(times, r.GetStartedAt().AsTime(), r.GetEndedAt().AsTime())
		}
	}
	took := slices.MaxFunc(times, time.Time.Compare).Sub(slices.MinFunc(times, time.Time.Compare))
	return float64(bytes) / 1e6 / took.Seconds(), freeze
}

// replace adds a node and gives it the partitions that a drained node had. To save time, these moves are not paced.
func replace(
	ctx context.Context, c *harness.Cluster, before []*planev1.Assignment, left, next string, hasPacing bool,
) {
	set := &planev1.Settings{RebalancePaused: new(true)}
	if hasPacing {
		set.PacingDisabled = new(true)
	}
	must.Do(c.API.UpdateSettings(ctx, set))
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
