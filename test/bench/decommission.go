package main

import (
	"context"
	"fmt"
	"os"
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

// decommissions compares with the previous release how long a node with one large partition takes to leave, which
// includes the audit. Each release has one cluster, because filling it takes longer than a decommission.
func decommissions(ctx context.Context, e *env, _ *harness.Cluster) {
	ours, previous := e.newRelay(ctx, e.release), &relay{}
	if binary, ok := e.previousBinary(); ok {
		previous = e.newRelay(ctx, binary)
	}
	for run := range e.runs {
		if previous.cluster != nil {
			e.decommissionOwner(ctx, previous, run)
		}
		e.decommissionOwner(ctx, ours, run)
	}
	name := fmt.Sprintf("decommission of %d MiB", e.sizeMiB)
	e.add(againstPrevious(name+", until the node has left", ours.total, previous.total, "ms", noSlower),
		againstPrevious("copy in a "+name, ours.rate, previous.rate, "MB/s", reported),
		againstPrevious("freeze in a "+name, ours.freeze, previous.freeze, "ms", reported))
}

func (e *env) newRelay(ctx context.Context, binary string) *relay {
	c, topicID := e.filled(ctx, harness.Options{Release: binary}, 1, e.sizeMiB)
	must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{
		RebalancePaused: new(false), ReclaimAfter: durationpb.New(cluster.DefaultSettings().ReclaimAfter),
	}))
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
	stop := e.profile(ctx, "decommission-"+filepath.Base(c.Release), c.Agents[run+1])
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
