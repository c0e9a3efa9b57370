package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
	"github.com/naradctl/naradctl-plane/test/bench/workload"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	// watchCommits is the number of commits whose fan-out is timed.
	watchCommits = 30
	// watchesPerProcess bounds the watches of one client process.
	watchesPerProcess = 5000
)

// watches measures the time from requesting a commit until the last watcher receives it, and the servers' memory per
// stream. For both systems, separate client processes open one stream per watcher, multiplexed on connections to all
// members.
func watches(ctx context.Context, e *env, _ *harness.Cluster) {
	for _, n := range []int{e.agents / 10, e.agents} {
		ours := e.watchOurs(ctx, n)
		theirs, why := e.watchEtcd(ctx, n)
		name, memory := fmt.Sprintf("watch fan-out to %d agents, p99", n), fmt.Sprintf("memory of a stream, %d agents",
			n)
		// The ratio compares speeds, so that higher is better.
		if theirs == nil {
			e.add(row(name, ours.p99, "ms", reported, "not compared with etcd: "+why),
				row(memory, ours.perStream/1024, "KiB", valueAtMost(32), ""))
		} else {
			r := compared(name, ours.p99, theirs.p99, "ms", reported,
				fmt.Sprintf("against etcd; p50 %.1f against %.1f; the ratio is of speeds", ours.p50, theirs.p50))
			speed := theirs.p99 / ours.p99
			r.Ratio = &speed
			e.add(r.judged(ratioAtLeast(1)),
				compared(memory, ours.perStream/1024, theirs.perStream/1024, "KiB", valueAtMost(32), "against etcd"))
		}
	}
}

// fanOut holds the results of one system.
type fanOut struct {
	p50, p99  float64 // milliseconds
	perStream float64 // bytes
}

func (e *env) watchOurs(ctx context.Context, n int) fanOut {
	c := e.cluster(ctx, harness.Options{Dir: fmt.Sprintf("%s/watch-%d", e.dir, n)}, 0)
	defer c.KillAll()
	commit := func(i int) uint64 {
		return must.Get(harness.Call(ctx, c.API, harness.Clients.UpdateSettings, &planev1.UpdateSettingsRequest{
			Settings: &planev1.Settings{MaxPasses: new(uint32(1000 + i))},
		})).GetRevision()
	}
	self := must.Get(os.Executable())
	return e.fan(ctx, n, commit, c.Controllers, self, "client", strings.Join(c.ControllerAddresses(), ","))
}

// fan opens n streams through client processes, which receive args and their number of streams, and times commits. To
// isolate the memory per stream, its baseline is taken after warm-up commits and after the first tenth of the streams.
func (e *env) fan(
	ctx context.Context, n int, commit func(i int) uint64, servers []*harness.Process, client string, args ...string,
) fanOut {
	for i := range watchCommits {
		commit(-1 - i)
	}
	w, first := &watchers{lines: make(chan arrival, 1024)}, n/10
	defer w.stop()
	w.add(ctx, first, client, args)
	before := resident(servers)
	w.add(ctx, n-first, client, args)
	e.log("%d streams are open", n)
	defer e.profile(ctx, fmt.Sprintf("watch-%d", n), servers...)()
	times := w.follow(ctx, commit)
	return fanOut{
		p50: milli(harness.Quantile(times, 0.5)), p99: milli(harness.Quantile(times, 0.99)),
		perStream: (resident(servers) - before) / float64(n-first),
	}
}

// resident is the memory of processes, in bytes.
func resident(ps []*harness.Process) (sum float64) {
	for _, p := range ps {
		now, _ := memory(p.PID())
		sum += now
	}
	return sum
}

// watchers are client processes that share the streams. Each prints the lines of workload.Streams, and exits when its
// input is closed.
type watchers struct {
	cmds   []*exec.Cmd
	inputs []io.Closer
	lines  chan arrival
	wg     sync.WaitGroup
}

// arrival is the time at which all streams of one process had a revision. Revision zero means that they are open.
type arrival struct {
	revision uint64
	at       time.Time
	err      error
}

// add opens n more streams.
func (w *watchers) add(ctx context.Context, n int, binary string, args []string) {
	started := 0
	for left := n; left > 0; left -= watchesPerProcess {
		w.start(ctx, binary, append(slices.Clone(args), strconv.Itoa(min(left, watchesPerProcess))))
		started++
	}
	for range started {
		if a := w.next(ctx); a.revision != 0 {
			must.Do(fmt.Errorf("revision %d comes before all streams are open", a.revision))
		}
	}
}

func (w *watchers) start(ctx context.Context, binary string, args []string) {
	cmd := exec.CommandContext(ctx, binary, args...)
	var said strings.Builder
	cmd.Stderr = &said
	in, out := must.Get(cmd.StdinPipe()), must.Get(cmd.StdoutPipe())
	must.Do(cmd.Start())
	w.cmds, w.inputs = append(w.cmds, cmd), append(w.inputs, in)
	w.wg.Go(func() {
		s := bufio.NewScanner(out)
		for s.Scan() {
			w.lines <- parseArrival(s.Text())
		}
		if err := cmd.Wait(); err != nil {
			w.lines <- arrival{err: fmt.Errorf("%s: %w: %s", binary, err, said.String())}
		}
	})
}

func parseArrival(line string) arrival {
	if line == "open" {
		return arrival{}
	}
	var a arrival
	var nanos int64
	if _, err := fmt.Sscan(line, &a.revision, &nanos); err != nil {
		a.err = fmt.Errorf("a client says %q", line)
	}
	a.at = time.Unix(0, nanos)
	return a
}

func (w *watchers) next(ctx context.Context) arrival {
	t := time.NewTimer(3 * time.Minute)
	defer t.Stop()
	select {
	case a := <-w.lines:
		must.Do(a.err)
		return a
	case <-ctx.Done():
		must.Do(ctx.Err())
	case <-t.C:
		must.Do(errors.New("the watchers say nothing"))
	}
	return arrival{}
}

// follow makes watchCommits commits, and returns the time from each request to its last watcher.
func (w *watchers) follow(ctx context.Context, commit func(i int) uint64) []time.Duration {
	var out []time.Duration
	for i := range watchCommits {
		began := time.Now()
		revision := commit(i)
		var last time.Duration
		for left := len(w.cmds); left > 0; {
			a := w.next(ctx)
			if a.revision != revision {
				continue
			}
			left--
			last = max(last, a.at.Sub(began))
		}
		out = append(out, last)
		backoff.Sleep(ctx, 100*time.Millisecond)
	}
	return out
}

// stop ends the processes.
func (w *watchers) stop() {
	for _, in := range w.inputs {
		_ = in.Close() // this makes the process exit
	}
	done := make(chan struct{})
	go func() {
		w.wg.Wait()
		close(done)
	}()
	for {
		select {
		case <-w.lines:
		case <-done:
			return
		}
	}
}

// streamsPerConnection is below what a server permits on one HTTP/2 connection.
const streamsPerConnection = 200

// watchClient is the client process of watchers: its arguments are the controllers' addresses and the number of
// streams.
func watchClient(args []string) error {
	if len(args) != 2 {
		return errors.New("wants addresses and a number")
	}
	n, err := strconv.Atoi(args[1])
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	t := workload.NewStreams(n)
	failed := make(chan error, n)
	addresses := strings.Split(args[0], ",")
	var last planev1connect.NodeServiceClient
	for i := range n {
		if i%streamsPerConnection == 0 {
			last = h2cClient(addresses[i/streamsPerConnection%len(addresses)])
		}
		rpc := last // each stream keeps the connection that it was given
		go func() { failed <- watchOne(ctx, rpc, fmt.Sprintf("watcher-%d-%d", os.Getpid(), i), t) }()
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		failed <- nil
	}()
	return <-failed
}

// h2cClient has a connection of its own.
func h2cClient(address string) planev1connect.NodeServiceClient {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	tr := connecthttp.NewTransport(&http.Client{Transport: &http.Transport{Protocols: p}}, "http://"+address,
		connecthttp.WithGRPC(), connecthttp.WithCompressors())
	return planev1connect.NewNodeServiceClient(connect.NewClient(tr))
}

func watchOne(ctx context.Context, rpc planev1connect.NodeServiceClient, node string, t *workload.Streams) error {
	s, err := rpc.WatchNode(ctx, &planev1.WatchNodeRequest{NodeId: node})
	if err != nil {
		return err
	}
	for {
		m, err := s.Receive()
		if err != nil {
			return err
		}
		switch {
		case m.GetSnapshot().GetLast():
			t.Opened()
		case m.GetDelta() != nil:
			t.Arrived(m.GetRevision())
		}
	}
}
