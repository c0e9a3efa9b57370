package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// These groups move a rewriter across the link, with TLS.

const farRTT = 80 * time.Millisecond

var withinTwo = goal{"ratio 0.5..2", func(r Row) bool { return r.Ratio != nil && *r.Ratio >= 0.5 && *r.Ratio <= 2 }}

// rewritten is a cluster in which the first agent serves a rewriter as the topic "db".
type rewritten struct {
	*harness.Cluster
	control rewriterControl
}

// withRewriter calls measure with a new cluster of a release. fill may add files to the service's directory.
func (e *env) withRewriter(ctx context.Context, binary string, mib int64, fill func(string), measure func(rewritten)) {
	opts := e.withTLS(e.acrossLink())
	opts.Release, opts.Dir = binary, must.Get(os.MkdirTemp(e.dir, "cluster-"))
	r := rewritten{e.cluster(ctx, opts, 0), rewriterControl(must.Get(os.MkdirTemp(e.dir, "control-")))}
	defer r.control.kill()
	defer r.KillAll()
	must.Do(r.API.UpdateSettings(ctx, &planev1.Settings{ReclaimAfter: durationpb.New(time.Hour)}))
	r.control.write("store.yaml", r.control.recipe())
	for _, name := range []string{"agent-1", "agent-2"} {
		must.Get(r.AddAgent(ctx, name, "--stores", "files=exec:"+r.control.path("store.yaml")))
		must.Do(harness.Poll(ctx, "the agent has its store", func() error {
			return harness.Check(len(must.Get(r.API.Members(ctx))[name].GetNode().GetStores()) == 1, "it has none")
		}))
	}
	dir := filepath.Join(must.Get(os.MkdirTemp(e.dir, "service-")), "db")
	must.Do(os.Mkdir(dir, 0o700))
	if fill != nil {
		fill(dir)
	}
	writeRandom(filepath.Join(dir, "data"), max(mib<<20, rewrittenPage))
	adoptFiles(ctx, r.Cluster, "db", dir)
	measure(r)
}

func writeRandom(path string, size int64) {
	f := must.Get(os.Create(path))
	must.Get(io.CopyN(f, rand.Reader, size))
	must.Do(f.Close())
}

// againstRelease alternates between the previous release and this one, and adds a row of their medians.
func (e *env) againstRelease(name, unit string, g goal, measure func(binary string) float64) {
	var ours, previous []float64
	for range e.runs {
		if binary, ok := e.previousBinary(); ok {
			previous = append(previous, measure(binary))
		}
		ours = append(ours, measure(e.release))
		e.log("%s: %.1f %s, previous release %.1f", name, ours, unit, previous)
	}
	e.add(againstPrevious(name, ours, previous, unit, g))
}

// downtime moves the service and returns how long it was down.
func (e *env) downtime(ctx context.Context, r rewritten) (time.Duration, *planev1.MoveStats) {
	_, record := e.timeMove(ctx, r.Cluster, "db", "agent-2")
	down, _ := r.control.outage()
	return down, record.GetStats()
}

// atRate calls measure while the link is limited.
func (e *env) atRate(bitsPerSecond uint64, measure func()) {
	must.Do(e.link.SetRate(bitsPerSecond))
	defer func() { must.Do(e.link.SetRate(0)) }()
	measure()
}

// heldRewrites measures the freeze of a move that waits for its cutover while most of a file is rewritten.
func heldRewrites(ctx context.Context, e *env, _ *harness.Cluster) {
	e.eachRTT("sent in the freeze of a held move of 64 MiB", []time.Duration{time.Millisecond}, func(name string) {
		// The service ends at 80 KiB/s, so the goal is the writes of a few seconds.
		e.againstRelease(name, "MiB", valueAtMost(0.5), func(binary string) (sent float64) {
			e.withRewriter(ctx, binary, 64, nil, func(r rewritten) {
				r.control.set("rate", 10)
				must.Get(r.CLI(ctx, "cluster", "move", "start", "db/0", "--to", "agent-2", "--cutover", "manual",
					"--wait", "--timeout", "5m"))
				r.control.set("rate", 2000)
				backoff.Sleep(ctx, 10*time.Second)
				r.control.set("rate", 10)
				backoff.Sleep(ctx, 5*time.Second)
				must.Get(r.CLI(ctx, "cluster", "move", "cutover", "db/0", "--wait", "--timeout", "5m"))
				_, bytes := r.control.outage()
				sent = float64(bytes) / (1 << 20)
			})
			return sent
		})
	})
}

func scatteredPages(ctx context.Context, e *env, _ *harness.Cluster) {
	e.eachRTT("downtime with 300 pages written in the stop", []time.Duration{farRTT}, func(name string) {
		var reported, seen []float64
		e.againstRelease(name, "ms", valueAtMost(1500), func(binary string) (ms float64) {
			e.withRewriter(ctx, binary, 512, nil, func(r rewritten) {
				r.control.set("at-stop", 300)
				down, stats := e.downtime(ctx, r)
				if ms = milli(down); binary == e.release {
					reported, seen = append(reported, milli(stats.GetDowntime().AsDuration())), append(seen, ms)
				}
			})
			return ms
		})
		e.add(compared("reported "+name, median(reported), median(seen), "ms", ratioAtLeast(1),
			"against the service's own record"))
	})
}

func idleFiles(ctx context.Context, e *env, _ *harness.Cluster) {
	files := 100_000
	if e.treeFiles > 0 {
		files = e.treeFiles
	}
	e.eachRTT(fmt.Sprintf("downtime of %d idle files", files), []time.Duration{0}, func(name string) {
		e.againstRelease(name, "ms", noSlower, func(binary string) (ms float64) {
			e.withRewriter(ctx, binary, 0, func(dir string) { writeTree(dir, files) }, func(r rewritten) {
				down, _ := e.downtime(ctx, r)
				ms = milli(down)
			})
			return ms
		})
	})
}

// expectedDowntimes compares estimates with the real downtime, for a service that outruns its link.
func expectedDowntimes(ctx context.Context, e *env, _ *harness.Cluster) {
	e.eachRTT("downtime of 12 MB/s at 40 Mbit/s", []time.Duration{20 * time.Millisecond}, func(name string) {
		var dryRun, last, real []float64
		for range e.runs {
			e.withRewriter(ctx, e.release, 48, nil, func(r rewritten) {
				r.control.set("rate", 1500)
				e.atRate(40e6, func() {
					leader := r.ClientsOf(must.Get(leaderAddress(ctx, r.Cluster)))
					plan := must.Get(leader.PlanMoves(ctx, &planev1.PlanMovesRequest{Topic: "db", To: "agent-2"}))
					dryRun = append(dryRun, milli(plan.GetRequested().GetForecast().GetPause().AsDuration()))
					forecast := followForecast(ctx, r.Cluster)
					down, _ := e.downtime(ctx, r)
					last, real = append(last, milli(forecast())), append(real, milli(down))
				})
			})
		}
		const note = "against the real downtime"
		e.add(compared("dry run's "+name, median(dryRun), median(real), "ms", withinTwo, note),
			compared("last expected "+name, median(last), median(real), "ms", withinTwo, note))
	})
}

// followForecast polls the expected downtime of a cluster's move. The result stops that, and returns the last value.
func followForecast(ctx context.Context, c *harness.Cluster) func() time.Duration {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan time.Duration)
	go func() {
		var last time.Duration
		for backoff.Sleep(ctx, 200*time.Millisecond) {
			moves, _ := c.API.Moves(ctx, false) // the next poll makes up for a failure
			for _, m := range moves.GetMoves() {
				if forecast := m.GetProgress().GetFreezeForecast(); forecast != nil {
					last = forecast.AsDuration()
				}
			}
		}
		result <- last
	}()
	return func() time.Duration { cancel(); return <-result }
}

func mediumFiles(ctx context.Context, e *env, _ *harness.Cluster) {
	const name = "move of 600 files of 150 kB at 200 Mbit/s"
	if _, err := exec.LookPath("rsync"); err != nil {
		e.add(skipped(name, "ms", ratioAtMost(1.2), "rsync is not installed"))
		return
	}
	e.eachRTT(name, []time.Duration{farRTT}, func(name string) {
		var ours, rsynced []float64
		fill := func(dir string) {
			for i := range 600 {
				writeRandom(filepath.Join(dir, fmt.Sprint(i)), 150_000)
			}
			daemon, to := linkPlacement(), must.Get(os.MkdirTemp(e.dir, "rsync-"))
			defer serveRsync(ctx, must.Get(os.MkdirTemp(e.dir, "rsyncd-")), daemon.Listen, dir)()
			timeScript(ctx, `sync -f "$0"`, dir)
			pull := "rsync -a rsync://" + daemon.Advertise + `/from/ "$0" && sync -f "$0"`
			rsynced = append(rsynced, timeScript(ctx, pull, to))
		}
		e.atRate(200e6, func() {
			for range e.runs {
				e.withRewriter(ctx, e.release, 0, fill, func(r rewritten) {
					elapsed, _ := e.timeMove(ctx, r.Cluster, "db", "agent-2")
					ours = append(ours, milli(elapsed))
				})
			}
		})
		e.add(compared(name, median(ours), median(rsynced), "ms", ratioAtMost(1.2),
			"against rsync -a and sync, without encryption"))
	})
}
