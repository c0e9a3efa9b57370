package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/driver"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// plainFiles is a driver without a service, so that a move costs only the copy.
type plainFiles struct {
	// opened, if set, is called whenever the agent starts the service.
	opened func()
}

func (d plainFiles) Open(context.Context, driver.Partition, bool) error {
	if d.opened != nil {
		d.opened()
	}
	return nil
}

func (plainFiles) Describe(context.Context) (driver.Description, error) {
	return driver.Description{Version: "1"}, nil
}
func (plainFiles) Close(context.Context, driver.Partition) error            { return nil }
func (plainFiles) Freeze(context.Context, driver.Partition) (uint64, error) { return 0, nil }
func (plainFiles) Check(context.Context, driver.Partition) (uint64, error)  { return 0, nil }
func (plainFiles) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{}, nil
}

// fileCluster starts a cluster whose two agents have the store "files". Old copies are kept, so that deleting them
// does not disturb the next measurement.
func (e *env) fileCluster(ctx context.Context, opts harness.Options) *harness.Cluster {
	return e.fileClusterWith(ctx, opts, plainFiles{})
}

// fileClusterWith is fileCluster with a given driver for the second agent.
func (e *env) fileClusterWith(ctx context.Context, opts harness.Options, second plainFiles) *harness.Cluster {
	opts.Dir = must.Get(os.MkdirTemp(e.dir, "cluster-"))
	c := e.cluster(ctx, opts, 0)
	must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{ReclaimAfter: durationpb.New(time.Hour)}))
	for i, d := range []plainFiles{{}, second} {
		name := fmt.Sprintf("agent-%d", i+1)
		server := httptest.NewServer(driver.Handler(d))
		e.atEnd = append(e.atEnd, server.Close)
		must.Get(c.AddAgent(ctx, name, "--stores", "files="+server.Listener.Addr().String()))
		must.Do(harness.Poll(ctx, "the agent has its store", func() error {
			return harness.Check(len(must.Get(c.API.Members(ctx))[name].GetNode().GetStores()) == 1, "it has none")
		}))
	}
	return c
}

// adoptFiles makes dir the only partition of a topic, on the first agent.
func adoptFiles(ctx context.Context, c *harness.Cluster, topic, dir string) {
	must.Get(c.CLI(ctx, "store", "adopt", topic, "--store", "files", "--node", "agent-1", "--dir", dir,
		"--start", "--timeout", "5m"))
	must.Do(c.API.AwaitOpen(ctx, topic))
	timeScript(ctx, `sync -f "$0" && sleep 1`, dir) // files younger than a second count as being written
}

// timeMove moves a topic's first partition. The duration runs from the request to the flip, or from the destination's
// first step until it serves, whichever is longer.
func (e *env) timeMove(ctx context.Context, c *harness.Cluster, topic, to string) (time.Duration, *planev1.MoveRecord) {
	defer e.profile(ctx, e.name, c.Agents...)()
	start := time.Now()
	move := must.Get(c.API.StartMove(ctx, topic, 0, to))
	var record *planev1.MoveRecord
	must.Do(harness.Poll(ctx, "the move ends", func() error {
		for _, record = range must.Get(c.API.Moves(ctx, true)).GetHistory() {
			if record.GetMoveId() == move && record.GetStats() != nil {
				return nil
			}
		}
		if time.Since(start) > e.moveTimeout {
			moves := must.Get(c.CLI(ctx, "cluster", "moves", "-o", "wide"))
			return harness.Fatal(fmt.Errorf("it took longer than -move-timeout:\n%s", moves))
		}
		return errors.New("it has not")
	}))
	must.Do(harness.Check(record.GetKind() == planev1.OutcomeKind_OUTCOME_KIND_FLIPPED, "the move failed: %v", record))
	return max(record.GetEndedAt().AsTime().Sub(start), record.GetStats().GetDuration().AsDuration()), record
}

func smallTrees(ctx context.Context, e *env, _ *harness.Cluster) {
	e.trees(ctx, 5_000, reported, 0, 2*time.Millisecond, 20*time.Millisecond)
}

func largeTrees(ctx context.Context, e *env, _ *harness.Cluster) {
	e.trees(ctx, 200_000, withinTwo, 20*time.Millisecond)
}

// treeSamples has one value per run: milliseconds, or MiB for memory.
type treeSamples struct{ move, freeze, estimate, rsync, noopRsync, memory []float64 }

// trees compares file moves of many 4 KiB files with rsync and the previous release, in turn across the same link.
func (e *env) trees(ctx context.Context, files int, estimateGoal goal, rtts ...time.Duration) {
	files = cmp.Or(e.treeFiles, files)
	name := fmt.Sprintf("%d files of 4 KiB", files)
	if _, err := exec.LookPath("rsync"); err != nil {
		e.add(skipped(name, "ms", ratioAtMost(1), "rsync is not installed"))
		return
	}
	tree := filepath.Join(e.dir, "tree")
	writeTree(tree, files)
	e.eachRTT(name, rtts, func(name string) {
		var s, previous treeSamples
		for range e.runs {
			if binary, ok := e.previousBinary(); ok {
				tree = e.moveTree(ctx, binary, tree, &previous)
			}
			tree = e.moveTree(ctx, e.release, tree, &s)
		}
		freeze := median(s.freeze)
		estimate := compared("estimated freeze of "+name, median(s.estimate), freeze, "ms", estimateGoal,
			"a dry run against the real freeze")
		if estimate.Value == 0 {
			estimate = skipped(estimate.Name, "ms", estimateGoal, "the dry run gave no estimate")
		}
		e.add(compared("move of "+name, median(s.move), median(s.rsync), "ms", ratioAtMost(1),
			"against rsync -a and sync"),
			againstPrevious("move of "+name+", previous", s.move, previous.move, "ms", noSlower),
			compared("freeze of "+name, freeze, median(s.noopRsync), "ms", ratioAtMost(1), "against a no-op rsync"),
			againstPrevious("freeze of "+name+", previous", s.freeze, previous.freeze, "ms", noSlower),
			estimate,
			row("agent memory, "+name, slices.Max(s.memory), "MiB", valueAtMost(300),
				"peak RSS of either agent, including the audit"))
	})
}

// moveTree copies a cached tree with rsync and then moves it in a new cluster. It returns rsync's copy, which serves
// as the next run's tree.
func (e *env) moveTree(ctx context.Context, binary, tree string, s *treeSamples) (copied string) {
	opts := e.acrossLink("--insecure")
	opts.Release = binary
	// The driver sees the end of the move. A move's own statistics cannot compare releases, because their duration ends
	// at the flip in release 0.6, and at the start of the service since.
	var opened atomic.Pointer[time.Time]
	c := e.fileClusterWith(ctx, opts, plainFiles{opened: func() { opened.CompareAndSwap(nil, new(time.Now())) }})
	defer c.KillAll()

	// rsync runs before the adoption, so that it does not compete with an agent's scan of the tree.
	daemon := linkPlacement()
	defer serveRsync(ctx, c.Dir, daemon.Listen, tree)()
	copied = must.Get(os.MkdirTemp(e.dir, "tree-"))
	pull := "rsync -a rsync://" + daemon.Advertise + `/from/ "$0"`
	cacheTree(ctx, tree)
	s.rsync = append(s.rsync, timeScript(ctx, pull+` && sync -f "$0"`, copied))
	s.noopRsync = append(s.noopRsync, timeScript(ctx, pull, copied))

	adoptFiles(ctx, c, "tree", tree)
	dryRun := &planev1.PlanMovesRequest{Topic: "tree", To: "agent-2"}
	plan := must.Get(c.ClientsOf(must.Get(leaderAddress(ctx, c))).PlanMoves(ctx, dryRun))
	s.estimate = append(s.estimate, milli(plan.GetRequested().GetForecast().GetPause().AsDuration()))
	cacheTree(ctx, tree)
	requested := time.Now()
	record := e.moveAndAudit(ctx, c, "tree", "agent-2") // the audit counts toward the peak memory
	s.move = append(s.move, milli(opened.Load().Sub(requested)))
	s.freeze = append(s.freeze, milli(record.GetStats().GetFreeze().AsDuration()))
	_, source := memory(c.Agents[0].PID())
	_, destination := memory(c.Agents[1].PID())
	s.memory = append(s.memory, max(source, destination)/(1<<20))
	e.log("move %.0f ms, rsync %.0f; freeze %.0f, no-op rsync %.0f; source %.0f MiB, destination %.0f MiB",
		s.move, s.rsync, s.freeze, s.noopRsync, source/(1<<20), destination/(1<<20))
	return copied
}

// cacheTree syncs and reads a tree. Otherwise only one side of a comparison might find it in the page cache.
func cacheTree(ctx context.Context, tree string) {
	timeScript(ctx, `sync -f "$0" && find "$0/" -type f -print0 | xargs -0 -P 8 cat >/dev/null`, tree)
}

func writeTree(root string, files int) {
	const filesPerDirectory = 500
	content := make([]byte, 4<<10)
	for i := range files {
		dir := filepath.Join(root, strconv.Itoa(i/filesPerDirectory))
		must.Do(os.MkdirAll(dir, 0o755))
		must.Get(rand.Read(content))
		must.Do(os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), content, 0o644))
	}
}

// timeScript runs a shell script with dir as $0 and returns its duration in milliseconds.
func timeScript(ctx context.Context, script, dir string) float64 {
	start := time.Now()
	out, err := exec.CommandContext(ctx, "sh", "-c", script, dir).CombinedOutput()
	must.Do(harness.Check(err == nil, "%s: %v: %s", script, err, out))
	return milli(time.Since(start))
}
