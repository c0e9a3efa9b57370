package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	idleTopic   = "idle"
	idleClients = 4
	// idleWindow is one poll cycle of an idle `consume --follow`.
	idleWindow = 25 * time.Second
	// idleSettle lets startup work end before a measurement.
	idleSettle = 3 * time.Second
	// idleTimeout is how long agents keep an unused connection.
	idleTimeout = time.Minute
)

// idleSamples has one value for each run of a binary. CPU is in percent of a core, and sockets are per agent.
type idleSamples struct {
	cpuBefore, cpu, socketsBefore, sockets, latency []float64
}

// idleConsumers measures what `consume --follow` clients cost the agents while no record arrives.
func idleConsumers(ctx context.Context, e *env, _ *harness.Cluster) {
	var ours, previous idleSamples
	var socketsAfter float64
	e.alternate(ctx, e.idleAgents, func(c *harness.Cluster, current bool) {
		if !current {
			previous.measure(ctx, e, c)
			return
		}
		ours.measure(ctx, e, c)
		if len(ours.cpu) == 1 {
			backoff.Sleep(ctx, idleTimeout+idleSettle)
			socketsAfter = meanSockets(c.Agents)
		}
	})
	note := "against no consumers"
	if len(previous.cpu) > 0 {
		note += fmt.Sprintf("; the previous release: %.1f against %.1f",
			median(previous.cpu), median(previous.cpuBefore))
	}
	name := fmt.Sprintf("CPU of %d agents with %d idle consumers", e.idleAgents, idleClients)
	e.add(
		compared(name, median(ours.cpu), median(ours.cpuBefore), "% core", ratioAtMost(1.25), note),
		againstPrevious("sockets per agent with idle consumers", ours.sockets, previous.sockets, "sockets", reported),
		compared("sockets per agent a minute after the consumers exit", socketsAfter, ours.socketsBefore[0], "sockets",
			ratioAtMost(1.1), "against the time before they started"),
		againstPrevious("p50 delivery latency to an idle consumer", ours.latency, previous.latency, "ms", noSlower),
	)
}

func (s *idleSamples) measure(ctx context.Context, e *env, c *harness.Cluster) {
	must.Get(c.API.CreateTopic(ctx, idleTopic, uint32(4*len(c.Agents))))
	must.Do(c.API.AwaitOpen(ctx, idleTopic))
	s.cpuBefore = append(s.cpuBefore, cpuPercent(ctx, c.Agents))
	s.socketsBefore = append(s.socketsBefore, meanSockets(c.Agents))

	printed, stop := startConsumers(ctx, c)
	defer stop()
	deliver(ctx, c, printed, 0)
	stopProfile := e.profile(ctx, "idle", c.Agents...)
	s.cpu = append(s.cpu, cpuPercent(ctx, c.Agents))
	stopProfile()
	s.sockets = append(s.sockets, meanSockets(c.Agents))

	var latencies []float64
	for i := range 15 {
		backoff.Sleep(ctx, 400*time.Millisecond)
		latencies = append(latencies, deliver(ctx, c, printed, i)...)
	}
	s.latency = append(s.latency, median(latencies))
}

// startConsumers runs one consumer for each of idleClients groups, and sends the time of each line that they print.
func startConsumers(ctx context.Context, c *harness.Cluster) (printed <-chan time.Time, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	times := make(chan time.Time, idleClients)
	var wg sync.WaitGroup
	for i := range idleClients {
		args := []string{"consume", idleTopic, "--follow", "--ack", "--group", fmt.Sprint("group-", i)}
		cmd := exec.CommandContext(ctx, c.Release, append(args, c.Reach(c.ControllerAddresses()...)...)...)
		cmd.Stderr = os.Stderr
		out := bufio.NewScanner(must.Get(cmd.StdoutPipe()))
		must.Do(cmd.Start())
		wg.Go(func() {
			for out.Scan() {
				select {
				case times <- time.Now():
				case <-ctx.Done():
				}
			}
			_ = cmd.Wait() // stop kills it, and deliver notices an earlier exit
		})
	}
	return times, func() {
		cancel()
		wg.Wait()
	}
}

// deliver produces one record and returns the milliseconds until each consumer printed it.
func deliver(ctx context.Context, c *harness.Cluster, printed <-chan time.Time, key int) (latencies []float64) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	records := []*nodev1.ProduceRecord{{Key: []byte(strconv.Itoa(key)), Value: []byte("value")}}
	began := time.Now()
	must.Get(c.Data(c.Agents[0].Address).Produce(ctx, &nodev1.ProduceRequest{Topic: idleTopic, Records: records}))
	for range idleClients {
		select {
		case at := <-printed:
			latencies = append(latencies, milli(at.Sub(began)))
		case <-ctx.Done():
			must.Do(fmt.Errorf("wait for the consumers to print a record: %w", ctx.Err()))
		}
	}
	return latencies
}

// cpuPercent returns the share of one core that processes use during idleWindow.
func cpuPercent(ctx context.Context, ps []*harness.Process) float64 {
	backoff.Sleep(ctx, idleSettle)
	before, began := cpuOf(ps), time.Now()
	backoff.Sleep(ctx, idleWindow)
	return 100 * (cpuOf(ps) - before).Seconds() / time.Since(began).Seconds()
}

// meanSockets returns the number of open sockets per process.
func meanSockets(ps []*harness.Process) float64 {
	var n float64
	for _, p := range ps {
		for _, fd := range must.Get(filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.PID()))) {
			if target, err := os.Readlink(fd); err == nil && strings.HasPrefix(target, "socket:") {
				n++
			}
		}
	}
	return n / float64(len(ps))
}
