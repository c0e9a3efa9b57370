package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/config"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/bench/workload"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// leaders measures the time from killing the leader to the next successful proposal.
func leaders(ctx context.Context, e *env, c *harness.Cluster) {
	const election = time.Second // the default of election_ticks and tick
	took := e.killLeaders(ctx, c)
	note := fmt.Sprintf("against the election time-out; max %.0f of %d kills",
		milli(harness.Quantile(took, 1)), leaderKills)
	e.add(compared("leader killed to the next proposal, p50", milli(harness.Quantile(took, 0.5)), milli(election), "ms",
		ratioAtMost(2), note))
}

// leaderKills is how often a leader is killed.
const leaderKills = 7

// killLeaders returns the failover time of each kill.
func (e *env) killLeaders(ctx context.Context, c *harness.Cluster) (took []time.Duration) {
	for range leaderKills {
		name := must.Get(c.API.Leader(ctx))
		p := c.Process(name)
		must.Do(p.Kill())
		began := time.Now()
		proposeSoon(ctx, c, p.Address, uint32(len(took)))
		took = append(took, time.Since(began))
		e.log("%s killed, %s until the next proposal", name, took[len(took)-1].Round(time.Millisecond))
		must.Do(p.Start())
		must.Do(c.WaitReady(ctx, p))
	}
	return took
}

// proposeSoon tries the controllers other than but in turn, until one commits a change.
func proposeSoon(ctx context.Context, c *harness.Cluster, but string, n uint32) {
	addresses := slices.DeleteFunc(c.ControllerAddresses(), func(a string) bool { return a == but })
	passes := 100 + n
	var last error
	for ctx.Err() == nil {
		for _, a := range addresses {
			attempt, cancel := context.WithTimeout(ctx, time.Second)
			_, err := c.ClientsOf(a).UpdateSettings(attempt, &planev1.UpdateSettingsRequest{
				Settings: &planev1.Settings{MaxPasses: &passes},
			})
			cancel()
			if err == nil {
				return
			}
			last = err
		}
		backoff.Sleep(ctx, 5*time.Millisecond)
	}
	must.Do(fmt.Errorf("no proposal succeeds: %w", last))
}

// restarts measures the time and memory that a controller needs to restart with a large state, and a new one to receive
// that state.
func restarts(ctx context.Context, e *env, c *harness.Cluster) {
	ns := registerNodes(ctx, c, "node", 100)
	defer ns.keepAlive(ctx)()
	stop := e.profile(ctx, "create", c.Controllers...)
	e.assign(ctx, c)
	stop()
	name := must.Get(c.API.Leader(ctx))
	var follower *harness.Process
	for _, p := range c.Controllers {
		if p.Name != name {
			follower = p
		}
	}
	e.restart(ctx, c, follower)
	e.restore(ctx, c, follower, c.Process(name))
}

// assign creates topics with e.assignments partitions in total.
func (e *env) assign(ctx context.Context, c *harness.Cluster) {
	const topic = 50_000
	began := time.Now()
	for left, i := e.assignments, 0; left > 0; left, i = left-topic, i+1 {
		n := uint32(min(left, topic))
		create := func(
			_ harness.Clients, _ context.Context, req *planev1.CreateTopicRequest,
		) (*planev1.CreateTopicResponse, error) {
			long, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			address, err := leaderAddress(long, c)
			if err != nil {
				return nil, err
			}
			return c.ClientsOf(address).CreateTopic(long, req)
		}
		must.Get(harness.Call(ctx, c.API, create, &planev1.CreateTopicRequest{
			Name: fmt.Sprintf("large-%d", i), Partitions: n, RequestId: fmt.Sprintf("bench-large-%d", i),
		}))
	}
	e.log("%d assignments were made in %s", e.assignments, time.Since(began).Round(time.Second))
}

// restart kills a controller and starts it again.
func (e *env) restart(ctx context.Context, c *harness.Cluster, p *harness.Process) {
	must.Do(p.Kill())
	began := time.Now()
	must.Do(p.Start())
	awaitCaughtUp(ctx, c, p)
	took := time.Since(began)
	_, peak := memory(p.PID())
	name := fmt.Sprintf("controller restart, %d assignments", e.assignments)
	e.add(row(name, took.Seconds(), "s", valueAtMost(10), "until it serves a linearizable read"),
		row(name+", peak memory", peak/(1<<30), "GiB", valueAtMost(1), ""))
}

// awaitCaughtUp waits until a controller answers a linearizable read, which proves that it has caught up.
func awaitCaughtUp(ctx context.Context, c *harness.Cluster, p *harness.Process) {
	must.Do(c.WaitReady(ctx, p))
	must.Do(harness.Poll(ctx, p.Name+" is current", func() error {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		_, err := c.ClientsOf(p.Address).GetAssignment(attempt, &planev1.GetAssignmentRequest{TopicId: 1})
		return err
	}))
}

// restore replaces a controller by a new one, which receives a snapshot from the leader.
func (e *env) restore(ctx context.Context, c *harness.Cluster, old, leader *harness.Process) {
	must.Do(old.Kill())
	must.Do(os.RemoveAll(filepath.Join(c.Dir, old.Name)))
	must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{MinVoters: new(uint32(2))}))
	must.Get(harness.Call(ctx, c.API, harness.Clients.RemoveController,
		&planev1.RemoveControllerRequest{Name: old.Name}))
	_, made := memory(leader.PID())
	resetPeakMemory(leader.PID())
	began := time.Now()
	p := must.Get(c.AddController("ctl-4"))
	awaitCaughtUp(ctx, c, p)
	took := time.Since(began)
	_, peak := memory(p.PID())
	_, leaderPeak := memory(leader.PID())
	name := fmt.Sprintf("snapshot and restore, %d assignments", e.assignments)
	e.add(row(name, took.Seconds(), "s", valueAtMost(10),
		"from the start of a new controller until it serves a linearizable read"),
		row(name+", peak memory", peak/(1<<30), "GiB", valueAtMost(1), "of the controller that receives"),
		row(name+", peak memory of the leader", leaderPeak/(1<<30), "GiB", valueAtMost(1),
			"of the controller that sends, which created the topics before"),
		row(fmt.Sprintf("creation of %d assignments, peak memory of the leader", e.assignments), made/(1<<30), "GiB",
			valueAtMost(1), "in topics of 50,000 partitions"))
}

// heartbeats compares the leader's heartbeat throughput with the rate that a large cluster sends.
func heartbeats(ctx context.Context, e *env, c *harness.Cluster) {
	ns := registerNodes(ctx, c, "node", e.agents)
	defer ns.http.CloseIdleConnections()
	e.log("%d nodes are registered", e.agents)
	const connections = 256
	var next atomic.Uint64
	before := cpuTime(c)
	r := must.Get(workload.Hammer(ctx, connections, 2*e.round, func(ctx context.Context, _ int) error {
		return ns.beat(ctx, int(next.Add(1)%uint64(e.agents)))
	}))
	cpu := cpuTime(c) - before
	every := config.DefaultConfig().Agent.HeartbeatInterval
	note := fmt.Sprintf(
		"against what they send, one each %s; p99 %.1f ms with %d at once, %.0f us of processor time each",
		every, r.P99, connections, 1000*milli(cpu)/float64(r.Count))
	e.add(compared(fmt.Sprintf("heartbeats of %d agents", e.agents), r.PerSecond, float64(e.agents)/every.Seconds(),
		"/s", ratioAtLeast(1), note))
}
