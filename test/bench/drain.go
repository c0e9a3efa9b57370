package main

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// drainLimit returns the moves per second of a node whose moves only wait for their four commits and four syncs.
func drainLimit(parts costs) float64 {
	return float64(cluster.DefaultSettings().MaxMovesPerNode) / (4 * (parts.commit + parts.sync)).Seconds()
}

// drains decommissions an agent with empty partitions, to measure the fixed cost of a move.
func drains(ctx context.Context, e *env, _ *harness.Cluster) {
	rates, costs := map[bool][]float64{}, map[bool][]float64{}
	var limits []float64
	e.alternate(ctx, 2, func(c *harness.Cluster, current bool) {
		if parts := measureCosts(ctx, e, c); current {
			limits = append(limits, drainLimit(parts))
		}
		rate, cost := drainOnce(ctx, e, c)
		rates[current] = append(rates[current], rate)
		costs[current] = append(costs[current], cost)
	})
	name := fmt.Sprintf("%d empty partitions drained", e.drained)
	e.add(
		compared(name, median(rates[true]), median(limits), "moves/s", ratioAtLeast(0.9),
			"against the bare commits and syncs of max_moves_per_node moves at a time"),
		againstPrevious(name+", previous", rates[true], rates[false], "moves/s", noLowerRate),
		againstPrevious("CPU time of all daemons per drained partition", costs[true], costs[false], "ms", reported),
	)
}

// drainOnce returns the moves per second and the milliseconds of CPU time per move.
func drainOnce(ctx context.Context, e *env, c *harness.Cluster) (rate, cost float64) {
	must.Get(c.API.CreateTopic(ctx, "drained", uint32(2*e.drained)))
	e.log("%d partitions are made", 2*e.drained)
	must.Do(c.API.AwaitOpen(ctx, "drained"))
	members := must.Get(c.API.Members(ctx))
	moves := members["agent-2"].GetOwned()
	allowDrains(ctx, c)
	stop := e.profile(ctx, "drain", append(c.Agents, c.Controllers...)...)
	before := cpuTime(c)
	began := time.Now()
	decommission(ctx, c, "agent-2")
	took, cpu := time.Since(began), cpuTime(c)-before
	stop()
	e.log("%d moves in %s", moves, took.Round(time.Second/10))
	return float64(moves) / took.Seconds(), milli(cpu) / float64(moves)
}

const (
	// estimateMiB is the total size of the topic, a third of which is drained.
	estimateMiB = 384
	// estimateRate limits each destination, in bytes per second, so that the drain takes about a minute.
	estimateRate = 1 << 20
)

// etaSample is one estimate: the elapsed time, and the predicted remaining time.
type etaSample struct{ at, eta time.Duration }

// estimates compares a drain's ETAs under load with its actual duration.
func estimates(ctx context.Context, e *env, c *harness.Cluster) {
	must.Get(c.API.CreateTopic(ctx, "estimated", 24))
	must.Do(c.API.AwaitOpen(ctx, "estimated"))
	ledger := harness.NewLedger()
	fill(ctx, c, ledger, "estimated", estimateMiB)
	must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{
		RebalancePaused: new(false), CopyRatePerNode: new(uint64(estimateRate)),
	}))
	load := c.NewLoad(ledger, c.AgentAddresses()[:2])
	load.Produce(ctx, harness.Producer{Topic: "estimated", Batch: 10, Size: 1024, Every: 50 * time.Millisecond})
	defer load.StopProducers()

	began := time.Now()
	must.Get(harness.Call(ctx, c.API, harness.Clients.Decommission, &planev1.DecommissionRequest{Id: "agent-3"}))
	var heard []etaSample
	for {
		members := must.Get(c.API.Members(ctx))
		m := members["agent-3"]
		at := time.Since(began)
		if m.GetOwned() == 0 {
			e.judgeEstimates(heard, at)
			return
		}
		if d := m.GetDrain().GetEta(); d != nil {
			heard = append(heard, etaSample{at, d.AsDuration()})
		}
		backoff.Sleep(ctx, 250*time.Millisecond)
	}
}

// judgeEstimates adds a row for the last estimate before 10, 50 and 90 % of the drain's duration.
func (e *env) judgeEstimates(heard []etaSample, took time.Duration) {
	for _, percent := range []int{10, 50, 90} {
		var last *etaSample
		for i := range heard {
			if heard[i].at <= took*time.Duration(percent)/100 {
				last = &heard[i]
			}
		}
		name := fmt.Sprintf("error of the estimate at %d %% of a drain", percent)
		if last == nil {
			e.add(skipped(name, "%", reported, "nothing was estimated by then"))
			continue
		}
		off := last.eta - (took - last.at)
		note := fmt.Sprintf("of the drain's %s; %s were left, %s were told", took.Round(time.Second/10),
			(took - last.at).Round(time.Second/10), last.eta.Round(time.Second/10))
		e.add(row(name, math.Abs(100*off.Seconds()/took.Seconds()), "%", valueAtMost(25), note))
	}
}
