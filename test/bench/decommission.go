package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// relay is a cluster whose one partition is handed from each agent to the next by a decommission.
type relay struct {
	cluster *harness.Cluster
	topicID uint64
	// These have one value per run: milliseconds, or MB/s for rate.
	total, rate, freeze []float64
}

// decommissions measures how long a node with one large partition takes to leave, which includes the audit. Each
// release has one cluster, because filling it takes longer than a decommission.
func decommissions(ctx context.Context, e *env, _ *harness.Cluster) {
	ours, previous := e.newRelay(ctx, e.release), &relay{}
	if binary, ok := e.previousBinary(); ok {
		previous = e.newRelay(ctx, binary)
	}
	var rsynced []float64
	_, noRsync := exec.LookPath("rsync")
	for run := range e.runs {
		if noRsync == nil {
			rsynced = append(rsynced, e.checkedRsync(ctx, segments(ours.cluster.Agents[run], ours.topicID, 1)[0]))
		}
		if previous.cluster != nil {
			e.decommissionOwner(ctx, previous, run)
		}
		e.decommissionOwner(ctx, ours, run)
	}
	name := fmt.Sprintf("decommission of %d MiB", e.sizeMiB)
	e.add(against(name+", until the node has left", ours.total, rsynced, "ms", ratioAtMost(1), "rsync",
		"against rsync --fsync and then rsync --checksum"),
		againstPrevious(name+", previous", ours.total, previous.total, "ms", noSlower),
		againstPrevious("copy in a "+name, ours.rate, previous.rate, "MB/s", reported),
		againstPrevious("freeze in a "+name, ours.freeze, previous.freeze, "ms", reported))
}

// checkedRsync copies a log and compares the two copies, and returns the time in milliseconds. The log starts outside
// the page cache. Unlike an audit, the comparison reads the new copy from that cache.
func (e *env) checkedRsync(ctx context.Context, files []string) float64 {
	dir := must.Get(os.MkdirTemp(e.dir, "rsync-"))
	defer os.RemoveAll(dir)
	address := harness.FreeAddress()
	defer serveRsync(ctx, dir, address, filepath.Dir(files[0]))()
	syscall.Sync()
	evict(files)
	pull := "rsync --recursive --whole-file rsync://" + address + `/from/ "$0"/to`
	copied, compared := timeScript(ctx, pull+" --fsync", dir), timeScript(ctx, pull+" --checksum", dir)
	e.log("rsync: copied in %.0f ms, compared in %.0f ms", copied, compared)
	return copied + compared
}

// smallDecommissions times the command of the README's first run, for a node with about 1 MB in two partitions.
func smallDecommissions(ctx context.Context, e *env, _ *harness.Cluster) {
	took := map[bool][]float64{}
	e.alternate(ctx, 3, func(c *harness.Cluster, current bool) {
		must.Get(c.API.CreateTopic(ctx, "orders", 6))
		fill(ctx, c, harness.NewLedger(), "orders", 4)
		allowDrains(ctx, c)
		began := time.Now()
		must.Get(c.CLI(ctx, "cluster", "decommission", "agent-3", "--wait", "--yes"))
		took[current] = append(took[current], milli(time.Since(began)))
	})
	e.log("%.0f ms, previous release %.0f", took[true], took[false])
	const name = "decommission of 1 MB"
	e.add(row(name+", from the command to its end", median(took[true]), "ms", valueAtMost(1000), ""),
		againstPrevious(name+", previous", took[true], took[false], "ms", noSlower))
}

// allowDrains restores the default settings that concern a drain.
func allowDrains(ctx context.Context, c *harness.Cluster) {
	must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{
		RebalancePaused: new(false), ReclaimAfter: durationpb.New(cluster.DefaultSettings().ReclaimAfter),
	}))
}

func (e *env) newRelay(ctx context.Context, binary string) *relay {
	c, topicID := e.filled(ctx, harness.Options{Release: binary}, 1, e.sizeMiB)
	allowDrains(ctx, c)
	return &relay{cluster: c, topicID: topicID}
}

// decommissionOwner measures one run, counted from zero. The partition starts outside the page cache.
func (e *env) decommissionOwner(ctx context.Context, r *relay, run int) {
	c := r.cluster
	if run > 0 {
		must.Get(c.AddAgent(ctx, fmt.Sprintf("agent-%d", run+2)))
	}
	owner := c.Agents[run]
	syscall.Sync()
	evictAll(segments(owner, r.topicID, 1))
	stop := e.profile(ctx, "decommission-"+filepath.Base(c.Release), owner, c.Agents[run+1])
	began := time.Now()
	must.Get(harness.Call(ctx, c.API, harness.Clients.Decommission, &planev1.DecommissionRequest{Id: owner.Name}))
	must.Do(harness.Poll(ctx, owner.Name+" has left", func() error {
		members, err := c.API.Members(ctx)
		if err != nil {
			return err
		}
		return harness.Check(members[owner.Name] == nil, "it is still a member")
	}))
	r.total = append(r.total, milli(time.Since(began)))
	stop()
	moves := stats(ctx, c, "copied")
	must.Do(harness.Check(len(moves) == run+1, "%d moves flipped, want %d", len(moves), run+1))
	last := moves[run]
	r.rate = append(r.rate, float64(last.GetBytes())/1e6/last.GetDuration().AsDuration().Seconds())
	r.freeze = append(r.freeze, milli(last.GetFreeze().AsDuration()))
	e.log("%s: left after %.0f ms; copy %.0f MB/s, freeze %.1f ms", filepath.Base(c.Release), r.total, r.rate, r.freeze)
	_ = owner.Kill() // it may have exited already
	must.Do(os.RemoveAll(owner.DataDir))
}
