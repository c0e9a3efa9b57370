package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	footprintTopic = "footprint"
	// footprintSettle is the time after the last checkpoint. It includes a forced garbage collection, and a pass of the
	// agent's monitor, whose first read of a changed file writes its access time.
	footprintSettle = 4 * time.Minute
	// footprintWindow spans whole periods of the recurring work, so that the result does not depend on when the window
	// starts: two backups of the controllers, and about three cycles of the scrub of 10,000 small logs.
	footprintWindow = 20 * time.Minute
)

// footprints measures idle daemons. Each cluster has three controllers, and one agent that owns all partitions. The
// clusters idle at the same time, because all counters are per process.
func footprints(ctx context.Context, e *env, _ *harness.Cluster) {
	sizes := []uint32{10, 10_000}
	var clusters []*harness.Cluster
	for _, partitions := range sizes {
		e.log("creating %d partitions", partitions)
		c := e.cluster(ctx, harness.Options{Dir: filepath.Join(e.dir, fmt.Sprint(partitions))}, 1)
		createUsedTopic(ctx, c, partitions)
		clusters = append(clusters, c)
	}
	e.log("settling")
	for _, c := range clusters {
		awaitCheckpoints(ctx, c.Agents[0])
	}
	var results []func() []Row
	for i, c := range clusters {
		results = append(results, startFootprint(ctx, c, sizes[i]))
	}
	e.log("idling")
	backoff.Sleep(ctx, footprintWindow)
	must.Do(ctx.Err())
	for _, rows := range results {
		e.add(rows()...)
	}
}

// createUsedTopic creates a topic with one record in each partition.
func createUsedTopic(ctx context.Context, c *harness.Cluster, partitions uint32) {
	must.Get(c.API.CreateTopic(ctx, footprintTopic, partitions))
	must.Do(c.API.AwaitOpen(ctx, footprintTopic))
	var records []*nodev1.ProduceRecord
	covered := map[uint32]bool{}
	for i := 0; len(records) < int(partitions); i++ {
		key := []byte(strconv.Itoa(i))
		if p := dataplane.PartitionOf(key, partitions); !covered[p] {
			covered[p] = true
			records = append(records, &nodev1.ProduceRecord{Key: key, Value: []byte("value")})
		}
	}
	for batch := range slices.Chunk(records, 100) {
		must.Get(c.Data(c.Agents[0].Address).Produce(ctx,
			&nodev1.ProduceRequest{Topic: footprintTopic, Records: batch}))
	}
	must.Do(harness.Poll(ctx, "the records are delivered", func() error { return c.API.QueuesEmpty(ctx) }))
}

// awaitCheckpoints waits until an agent has not written to its logs' state files for footprintSettle.
func awaitCheckpoints(ctx context.Context, agent *harness.Process) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
	defer cancel()
	states := must.Get(filepath.Glob(filepath.Join(agent.DataDir, "store", "partitions", "*", "*", "state")))
	must.Do(harness.Check(len(states) > 0, "%s has no state files", agent.DataDir))
	for wait := footprintSettle; wait > 0; {
		wait = 0
		for _, path := range states {
			wait = max(wait, footprintSettle-time.Since(must.Get(os.Stat(path)).ModTime()))
		}
		backoff.Sleep(ctx, wait)
		must.Do(ctx.Err())
	}
}

// startFootprint starts to measure one daemon of each role, and returns the function that ends the measurement.
func startFootprint(ctx context.Context, c *harness.Cluster, partitions uint32) func() []Row {
	leader := must.Get(c.API.Leader(ctx))
	follower := slices.IndexFunc(c.Controllers, func(p *harness.Process) bool { return p.Name != leader })
	roles := []string{"agent", "leader", "follower"}
	daemons := []*harness.Process{c.Agents[0], c.Process(leader), c.Controllers[follower]}
	var before []counters
	for _, p := range daemons {
		before = append(before, countersOf(p))
	}
	return func() (rows []Row) {
		for i, p := range daemons {
			name := fmt.Sprintf("an idle %s with %d partitions", roles[i], partitions)
			rows = append(rows, footprintRows(name, p, before[i])...)
		}
		must.Do(harness.Check(must.Get(c.API.Leader(ctx)) == leader, "the leader changed during the measurement"))
		return rows
	}
}

// counters are a process's totals since its start.
type counters struct {
	at  time.Time
	cpu time.Duration
	// written counts the bytes of the pages that it has dirtied, including those of its log output.
	written float64
}

func countersOf(p *harness.Process) counters {
	return counters{time.Now(), cpuOf([]*harness.Process{p}), procValue(p, "io", "write_bytes:")}
}

func footprintRows(name string, p *harness.Process, before counters) []Row {
	now := countersOf(p)
	elapsed := now.at.Sub(before.at)
	written := now.written - before.written
	return []Row{
		row("memory of "+name, procValue(p, "status", "RssAnon:")/1024, "MiB", reported,
			fmt.Sprintf("anonymous; %.0f MiB resident with the binary", procValue(p, "status", "VmRSS:")/1024)),
		row("CPU of "+name, 100*(now.cpu-before.cpu).Seconds()/elapsed.Seconds(), "% core", reported, ""),
		row("disk writes of "+name, written/1e6*24/elapsed.Hours(), "MB/day", reported,
			fmt.Sprintf("%.0f bytes in %s", written, elapsed.Round(time.Second))),
	}
}

// procValue returns the number after a label in a process's file in /proc.
func procValue(p *harness.Process, file, label string) float64 {
	fields := strings.Fields(string(must.Get(os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.PID(), file)))))
	i := slices.Index(fields, label)
	must.Do(harness.Check(i >= 0, "the %s of %s has no %s", file, p.Name, label))
	return must.Get(strconv.ParseFloat(fields[i+1], 64))
}
