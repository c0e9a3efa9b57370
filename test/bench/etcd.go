package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/test/bench/workload"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// proposeRounds is the number of alternating rounds for each client count.
const proposeRounds = 3

var proposeClients = []int{1, 16, 64, 256}

// side is a system under test, with one result per round.
type side struct {
	members []*harness.Process
	propose func(ctx context.Context, clients int) workload.Result
	// cpus is the CPU time of all members per proposal, in microseconds.
	rates, p50s, p99s, cpus []float64
}

// proposing returns a side whose clients send agents' commands to the cluster's leader.
func (e *env) proposing(ctx context.Context, c *harness.Cluster) (s *side, stop func()) {
	h := newHandoffs(ctx, c, slices.Max(proposeClients))
	return &side{members: c.Controllers, propose: func(ctx context.Context, clients int) workload.Result {
		return must.Get(workload.Hammer(ctx, clients, e.round, h.propose))
	}}, h.stop
}

// measureAlternately measures the sides alternately with the given number of clients.
func (e *env) measureAlternately(ctx context.Context, clients int, sides ...*side) {
	e.log("%d clients, %d rounds of %s each", clients, proposeRounds, e.round)
	for _, s := range sides {
		s.rates, s.p50s, s.p99s, s.cpus = nil, nil, nil, nil
	}
	for range proposeRounds {
		for _, s := range sides {
			stop := e.profile(ctx, fmt.Sprintf("propose-%d", clients), s.members...)
			before := cpuOf(s.members)
			r := s.propose(ctx, clients)
			cpu := cpuOf(s.members) - before
			stop()
			s.rates, s.p50s, s.p99s = append(s.rates, r.PerSecond), append(s.p50s, r.P50), append(s.p99s, r.P99)
			s.cpus = append(s.cpus, 1000*milli(cpu)/float64(r.Count))
		}
	}
}

// proposals compares commands of agents with puts of the same size to etcd.
func proposals(ctx context.Context, e *env, c *harness.Cluster) {
	ours, stop := e.proposing(ctx, c)
	defer stop()
	sides, theirs := []*side{ours}, &side{}
	rival, why := e.startEtcd(ctx)
	if rival != nil {
		theirs = &side{members: rival.Members, propose: func(ctx context.Context, clients int) workload.Result {
			return rival.put(ctx, clients, e.round)
		}}
		sides = append(sides, theirs)
	}
	for _, n := range proposeClients {
		e.measureAlternately(ctx, n, sides...)
		e.add(against(fmt.Sprintf("proposals, %d clients", n), ours.rates, theirs.rates, "/s", ratioAtLeast(1),
			"etcd: "+why,
			fmt.Sprintf("against puts to etcd with 3 members; processor time of all members %.0f against %.0f us each",
				median(ours.cpus), median(theirs.cpus))),
			against(fmt.Sprintf("proposal p99, %d clients", n), ours.p99s, theirs.p99s, "ms", reported, "etcd: "+why,
				fmt.Sprintf("against etcd; p50 %.2f against %.2f", median(ours.p50s), median(theirs.p50s))))
	}
}

// backends compares three controllers on Raft with three on a three-member etcd.
func backends(ctx context.Context, e *env, _ *harness.Cluster) {
	const failover = "leader killed to the next proposal on etcd, p50"
	etcd, why := e.startEtcd(ctx)
	if etcd == nil {
		e.add(skipped(failover, "ms", reported, why))
		return
	}
	onRaft := e.cluster(ctx, harness.Options{Dir: filepath.Join(e.dir, "on-raft")}, 0)
	onEtcd := e.cluster(ctx, harness.Options{Dir: filepath.Join(e.dir, "on-etcd"), Etcd: etcd.Endpoints}, 0)
	raft, stopRaft := e.proposing(ctx, onRaft)
	defer stopRaft()
	on, stopEtcd := e.proposing(ctx, onEtcd)
	defer stopEtcd()
	for _, n := range proposeClients {
		e.measureAlternately(ctx, n, raft, on)
		e.add(compared(fmt.Sprintf("proposals on etcd, %d clients", n), median(on.rates), median(raft.rates),
			"/s", reported,
			fmt.Sprintf("against backend raft; p50 %.1f against %.1f ms", median(on.p50s), median(raft.p50s))))
	}
	ours, theirs := e.killLeaders(ctx, onRaft), e.killLeaders(ctx, onEtcd)
	note := fmt.Sprintf("against backend raft; max %.0f against %.0f of %d kills",
		milli(harness.Quantile(theirs, 1)), milli(harness.Quantile(ours, 1)), leaderKills)
	e.add(compared(failover, milli(harness.Quantile(theirs, 0.5)), milli(harness.Quantile(ours, 0.5)), "ms",
		reported, note))
}

// etcdCluster is three members of etcd with their defaults, on the same disk, and its client.
type etcdCluster struct {
	*harness.Etcd
	client string
}

// startEtcd starts etcd. If it is not installed, it returns nil and the reason.
func (e *env) startEtcd(ctx context.Context) (c *etcdCluster, why string) {
	for _, b := range []string{e.etcd, e.rivals} {
		if _, err := os.Stat(b); err != nil {
			return nil, err.Error()
		}
	}
	dir := must.Get(os.MkdirTemp(e.dir, "etcd-"))
	c = &etcdCluster{Etcd: must.Get(harness.StartEtcd(ctx, e.etcd, dir, 3)), client: e.rivals}
	e.atEnd = append(e.atEnd, c.stop)
	c.put(ctx, 1, 100*time.Millisecond) // the client waits for a leader
	return c, ""
}

func (c *etcdCluster) stop() { _ = c.Stop() }

// put sends puts to the leader from concurrent clients for d.
func (c *etcdCluster) put(ctx context.Context, clients int, d time.Duration) workload.Result {
	return runRival(ctx, c.client, "put", "-clients", strconv.Itoa(clients), "-for", d.String(),
		"-endpoints", strings.Join(c.Endpoints, ","))
}

// runRival runs a measurement in the rivals binary and returns its result.
func runRival(ctx context.Context, client string, args ...string) (r workload.Result) {
	cmd := exec.CommandContext(ctx, client, args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		must.Do(fmt.Errorf("%s %s: %w", client, args[0], err))
	}
	must.Do(json.Unmarshal(out, &r))
	return r
}

// watchEtcd is watchOurs for etcd. If etcd is not installed, it returns nil and the reason.
func (e *env) watchEtcd(ctx context.Context, n int) (*fanOut, string) {
	c, why := e.startEtcd(ctx)
	if c == nil {
		return nil, why
	}
	defer c.stop()
	putter := startPutter(ctx, c)
	defer putter.stop()
	f := e.fan(ctx, n, func(int) uint64 { return putter.put() }, c.Members, c.client, "watch",
		"-endpoints", strings.Join(c.Endpoints, ","), "-streams")
	return &f, ""
}

// putter is a client of etcd that puts the watched key whenever it is told to.
type putter struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader
}

func startPutter(ctx context.Context, c *etcdCluster) *putter {
	cmd := exec.CommandContext(ctx, c.client, "trigger", "-endpoints", strings.Join(c.Endpoints, ","))
	cmd.Stderr = os.Stderr
	in := must.Get(cmd.StdinPipe())
	out := must.Get(cmd.StdoutPipe())
	must.Do(cmd.Start())
	return &putter{cmd, in, bufio.NewReader(out)}
}

// put writes the watched key and returns the new revision.
func (p *putter) put() uint64 {
	must.Get(fmt.Fprintln(p.in))
	line := must.Get(p.out.ReadString('\n'))
	return must.Get(strconv.ParseUint(strings.TrimSpace(line), 10, 64))
}

func (p *putter) stop() {
	err := errors.Join(p.in.Close(), p.cmd.Wait())
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench: etcd's client:", err)
	}
}
