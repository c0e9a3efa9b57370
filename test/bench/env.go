package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// env holds the options and the state that benchmark groups share.
type env struct {
	release, etcd, rivals   string
	work, profiles          string
	sizeMiB, moves, drained int
	assignments, agents     int
	redisKeys, pgScales     string
	previous                string
	idleAgents              int
	dbMoves                 int
	round                   time.Duration
	sink                    sink
	fleet                   fleetOptions
	transferOptions

	// The running group.
	name  string
	dir   string
	atEnd []func() // stop the group's processes
	said  struct {
		sync.Mutex
		last string
		at   time.Time
	}
}

// sayEvery is the interval at which a long step is reported again.
const sayEvery = 15 * time.Second

// group runs one group in its own directory, and returns any error raised through package must.
func (e *env) group(ctx context.Context, g group) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	dir, err := os.MkdirTemp(e.work, "naradctl-plane-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	e.name, e.dir = g.name, dir
	began := time.Now()
	e.log("begins")
	over := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() { e.reportProgress(over) })
	defer wg.Wait()
	defer close(over)
	defer func() {
		for _, stop := range e.atEnd {
			stop()
		}
		e.atEnd = nil
	}()
	err = must.Catch(func() {
		var c *harness.Cluster
		if g.agents != noCluster {
			c = e.cluster(ctx, harness.Options{}, g.agents)
		}
		g.run(ctx, e, c)
	})
	if err != nil {
		return fmt.Errorf("%s: after %q: %w", g.name, e.said.last, err)
	}
	e.log("took %s", time.Since(began).Round(time.Second))
	return nil
}

// log prints a progress message.
func (e *env) log(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	e.said.Lock()
	e.said.last, e.said.at = text, time.Now()
	e.said.Unlock()
	e.print(text)
}

func (e *env) print(text string) {
	fmt.Fprintf(os.Stderr, "%s %-9s %s (load %.1f)\n", time.Now().Format("15:04:05"), e.name, text, load())
}

// reportProgress repeats the last progress message during long steps.
func (e *env) reportProgress(over <-chan struct{}) {
	tick := time.NewTicker(sayEvery)
	defer tick.Stop()
	for {
		select {
		case <-over:
			return
		case <-tick.C:
		}
		e.said.Lock()
		last, since := e.said.last, time.Since(e.said.at)
		e.said.Unlock()
		if since >= sayEvery {
			e.print(fmt.Sprintf("still measuring, %s after: %s", since.Round(time.Second), last))
		}
	}
}

// add emits rows.
func (e *env) add(rows ...Row) {
	for _, r := range rows {
		r.Load = load()
		e.log("%s: %s %s, ratio %s %s", r.Name, formatNumber(&r.Value), r.Unit, formatNumber(r.Ratio), r.verdict())
		must.Do(e.sink.add(r))
	}
}

// load is the one-minute load average.
func load() float64 {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return 0
	}
	v, _ := strconv.ParseFloat(strings.Fields(string(b))[0], 64)
	return v
}

// cluster runs three controllers and some agents until the group ends. Settings are the defaults, except that
// rebalancing is paused and stale copies are reclaimed immediately.
func (e *env) cluster(ctx context.Context, opts harness.Options, agents int) *harness.Cluster {
	opts.Release, opts.Debug = cmp.Or(opts.Release, e.release), e.profiles != ""
	if opts.Dir == "" {
		opts.Dir = filepath.Join(e.dir, "cluster")
	}
	c := must.Get(harness.New(opts))
	e.atEnd = append(e.atEnd, c.KillAll)
	must.Do(c.Start(ctx))
	must.Do(c.AddAgents(ctx, agents))
	must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{
		RebalancePaused: new(true), ReclaimAfter: durationpb.New(0), ReclaimAdoptedAfter: durationpb.New(0),
	}))
	return c
}

// start moves a partition to whichever of a and b does not own it.
func start(ctx context.Context, c *harness.Cluster, topic string, index uint32, a, b string) (move uint64, err error) {
	as, err := c.API.Assignments(ctx, topic)
	if err != nil {
		return 0, err
	}
	to := a
	if as[index].GetOwner() == a {
		to = b
	}
	return c.API.StartMove(ctx, topic, index, to)
}

// ended waits until a move is over and its stale copy gone.
func ended(ctx context.Context, c *harness.Cluster, topicID uint64, index uint32, move uint64) error {
	return harness.Poll(ctx, "the move ends", func() error {
		got, err := c.API.Assignment(ctx, topicID, index, move)
		if err != nil {
			return err
		}
		return harness.Check(got.GetMoveState() == planev1.MoveState_MOVE_STATE_FORGOTTEN,
			"it has not, or the stale copy is not reclaimed")
	})
}

// stats returns the statistics of a topic's flipped moves, oldest first.
func stats(ctx context.Context, c *harness.Cluster, topic string) []*planev1.MoveStats {
	moves := must.Get(c.API.Moves(ctx, true))
	var out []*planev1.MoveStats
	for _, r := range moves.GetHistory() {
		if r.GetPartition().GetTopic() == topic && r.GetKind() == planev1.OutcomeKind_OUTCOME_KIND_FLIPPED {
			out = append(out, r.GetStats())
		}
	}
	return out
}

// memory returns a process's current and peak resident bytes.
func memory(pid int) (now, peak float64) {
	b := must.Get(os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)))
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) < 2 {
			continue
		}
		kib, _ := strconv.ParseFloat(f[1], 64)
		switch f[0] {
		case "VmRSS:":
			now = kib * 1024
		case "VmHWM:":
			peak = kib * 1024
		}
	}
	return now, peak
}

func milli(d time.Duration) float64 { return float64(d) / 1e6 }
