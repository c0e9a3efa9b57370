package main

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// frozenCase is a partition whose freezes are measured.
type frozenCase struct {
	size string
	mib  int
	// writes is the write rate as a fraction of copyRate; zero means no writes and no copy limit.
	writes float64
	// moves divides the number of moves.
	moves int
}

// copyRate limits copies under writes, in bytes per second. It does not apply during a freeze.
const copyRate = 64 << 20

var frozenCases = []frozenCase{
	{"empty", 0, 0, 1},
	{"1 MiB", 1, 0, 1},
	{"1 MiB", 1, 0.25, 1},
	{"100 MiB", 100, 0, 1},
	{"100 MiB", 100, 0.25, 1},
	{"100 MiB", 100, 0.5, 1},
	{"100 MiB", 100, 0.9, 4},
	{"2 GiB", 2048, 0, 2},
	{"2 GiB", 2048, 0.25, 4},
}

// freezes measures from the source's lock to the committed flip, by size and write rate. Its moves alternate with those
// of the previous release.
func freezes(ctx context.Context, e *env, c *harness.Cluster) {
	var previous *harness.Cluster
	if binary, ok := e.previousBinary(); ok {
		opts := harness.Options{Release: binary, Dir: filepath.Join(e.dir, "previous")}
		previous = e.cluster(ctx, opts, len(c.Agents))
	}
	for i, k := range frozenCases {
		if k.mib > e.sizeMiB {
			e.log("%s is left out: -size is %d", k.size, e.sizeMiB)
			continue
		}
		e.frozen(ctx, c, previous, fmt.Sprintf("frozen-%d", i), k)
	}
}

// frozen measures one case. previous may be nil.
func (e *env) frozen(ctx context.Context, c, previous *harness.Cluster, topic string, k frozenCase) {
	// The costs of a sync and a commit vary with the machine's load, so measure them for each case.
	parts := measureCosts(ctx, e, c)
	var frozen, reads []time.Duration
	var ours, theirs []float64
	converged := 0
	for i := range max(2, e.moves/k.moves) {
		topic := fmt.Sprintf("%s-%d", topic, i)
		if previous != nil {
			theirs = append(theirs, milli(e.frozenOnce(ctx, previous, topic, k).GetFreeze().AsDuration()))
		}
		s := e.frozenOnce(ctx, c, topic, k)
		ours = append(ours, milli(s.GetFreeze().AsDuration()))
		frozen = append(frozen, s.GetFreeze().AsDuration())
		reads = append(reads, time.Duration(s.GetFrozenReadBytes()))
		if s.GetConverged() {
			converged++
		}
	}
	p99, tail := harness.Quantile(frozen, 0.99), float64(harness.Quantile(reads, 0.99))
	bound := 3*parts.sum() + time.Duration(tail/tailRate*float64(time.Second))
	note := fmt.Sprintf("p50 %.1f, max %.1f, %d moves, %d converged; against 3 x (2 syncs + commit) + drain of the "+
		"tail, of %.1f MiB at p99",
		milli(harness.Quantile(frozen, 0.5)), milli(harness.Quantile(frozen, 1)), len(frozen), converged, tail/(1<<20))
	name := k.size
	if k.writes > 0 {
		name += fmt.Sprintf(", writes %g of the copy rate", k.writes)
	}
	e.log("freezes %.1f ms, previous release %.1f", ours, theirs)
	e.add(compared("freeze p99, "+name, milli(p99), milli(bound), "ms", ratioAtMost(1), note),
		againstPrevious("freeze p50, "+name+", previous", ours, theirs, "ms", noSlower))
}

// frozenOnce moves a new partition, because a reused one would grow with each move under writes.
func (e *env) frozenOnce(ctx context.Context, c *harness.Cluster, topic string, k frozenCase) *planev1.MoveStats {
	var rate uint64
	if k.writes > 0 {
		rate = copyRate
	}
	must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{CopyRatePerNode: &rate}))
	t := must.Get(c.API.CreateTopic(ctx, topic, 1))
	must.Do(c.API.AwaitOpen(ctx, topic))
	if k.mib > 0 {
		fill(ctx, c, harness.NewLedger(), topic, k.mib)
	}
	load := c.NewLoad(harness.NewLedger(), c.AgentAddresses())
	write(ctx, load, topic, k.writes*copyRate)
	defer load.StopProducers()
	move := must.Get(start(ctx, c, topic, 0, "agent-1", "agent-2"))
	must.Do(ended(ctx, c, t.GetTopicId(), 0, move))
	load.StopProducers()
	got := stats(ctx, c, topic)
	if len(got) != 1 {
		must.Do(fmt.Errorf("%s: %d moves flipped, want 1", topic, len(got)))
	}
	must.Get(harness.Call(ctx, c.API, harness.Clients.DeleteTopic, &planev1.DeleteTopicRequest{
		Name: topic, RequestId: "bench-delete-" + topic,
	}))
	return got[0]
}

// tailRate is a conservative estimate of the unthrottled copy rate during a freeze, in bytes per second. A higher value
// tightens the budget.
const tailRate = 400e6

// write produces at about a rate in bytes per second until the load's producers are stopped.
func write(ctx context.Context, load *harness.Load, topic string, rate float64) {
	const batch, value = 64, 4096
	if rate <= 0 {
		return
	}
	producers := 1 + int(rate/(16<<20))
	pause := time.Duration(float64(batch*value*producers) / rate * float64(time.Second))
	for range producers {
		load.Produce(ctx, harness.Producer{Topic: topic, Batch: batch, Size: value, Every: pause})
	}
}
