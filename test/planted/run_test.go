package planted

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

const (
	topic     = "data"
	partition = topic + "/0"
	// The names of the agents.
	source, destination = "source", "destination"

	// reclaimAfter is how long the source keeps a copy that it may delete.
	reclaimAfter = 200 * time.Millisecond
	// runTimeout bounds one run, including its remedies.
	runTimeout = 3 * time.Minute
)

// scenario is a partition's data and clients, with an oracle that uses no code of the copy paths or the audits.
type scenario interface {
	// agentArgs returns the additional arguments of an agent.
	agentArgs(agent string) []string
	// create creates the topic, and fill gives it its data on the source.
	create()
	fill()
	// move starts the move and returns once it needs no further action.
	move()
	// oldCopy returns the directory of the source's copy, or "" if it was deleted.
	oldCopy() string
	// checkOldCopy and checkArrived return how the copy of the source and of the destination differ from the oracle.
	checkOldCopy(dir string) error
	checkArrived() error
}

// methodChecker is a scenario that depends on how the data moves.
type methodChecker interface {
	// checkMethod returns an error if a move without a bug did not take the paths that the scenario is meant for.
	checkMethod() error
}

// restorer is a scenario whose data a remedy brings back in another form.
type restorer interface {
	// checkRestored takes the place of checkArrived once a remedy has run.
	checkRestored() error
}

var (
	_ methodChecker = (*warmScenario)(nil)
	_ restorer      = (*logScenario)(nil)
)

var scenarios = map[string]func(*run) scenario{
	"log":        func(r *run) scenario { return &logScenario{run: r} },
	"busy-log":   func(r *run) scenario { return &logScenario{run: r, busy: true} },
	"swept-log":  func(r *run) scenario { return &logScenario{run: r, swept: true} },
	"busy-tree":  func(r *run) scenario { return &treeScenario{run: r, busy: true} },
	"tree":       func(r *run) scenario { return &treeScenario{run: r} },
	"large-tree": func(r *run) scenario { return &treeScenario{run: r, large: true} },
	"owned-tree": func(r *run) scenario { return &treeScenario{run: r, owners: true} },

	"postgresql":            func(r *run) scenario { return newWarmScenario(r, postgreSQL{}) },
	"compressed-postgresql": func(r *run) scenario { return newWarmScenario(r, postgreSQL{}).compressed() },
	"redis":                 func(r *run) scenario { return newWarmScenario(r, redis{}) },
	"compressed-redis":      func(r *run) scenario { return newWarmScenario(r, redis{}).compressed() },

	"down-postgresql": downPostgreSQL,
	"down-redis":      downRedis,

	"returning-log":  returningLog,
	"returning-tree": returningTree,

	"numeric-tree":            numericTree,
	"preallocated-postgresql": preallocatedPostgreSQL,
	"unlogged-postgresql":     unloggedPostgreSQL,
}

var sliceFlag = flag.Int("slice", -1, "run only the slice of the bugs that this number selects")

// sliceSize is the number of bugs in a slice.
const sliceSize = 7

// copyBugs returns the bugs that need a cluster, sorted by scenario.
func copyBugs(set *Set) []Bug {
	bugs := slices.DeleteFunc(slices.Clone(set.Bugs), func(b Bug) bool { return guardTests[b.Scenario] != "" })
	slices.SortStableFunc(bugs, func(a, b Bug) int { return strings.Compare(a.Scenario, b.Scenario) })
	return bugs
}

// TestCopies runs each bug, and each of their scenarios without a bug as control-SCENARIO.
func TestCopies(t *testing.T) {
	need.Slow(t)
	set, err := Load("../..")
	must(t, err)
	bugs := copyBugs(set)
	if *sliceFlag >= 0 {
		var number, count int
		bugs, number, count = Slice(bugs, sliceSize, uint(*sliceFlag))
		t.Logf("slice %d of 0 to %d; again: make planted-copies-slice SLICE=%[1]d", number, count-1)
	}
	binary, err := set.Build(t.TempDir())
	must(t, err)
	for _, name := range slices.Sorted(maps.Keys(scenarios)) {
		if !slices.ContainsFunc(bugs, func(b Bug) bool { return b.Scenario == name }) {
			continue
		}
		t.Run("control-"+name, func(t *testing.T) {
			t.Parallel()
			r, s := start(t, binary, Bug{Scenario: name})
			r.judgeControl(s)
		})
	}
	for _, bug := range bugs {
		t.Run(bug.Name, func(t *testing.T) {
			t.Parallel()
			if bug.Scenario == departureScenario {
				judgeDeparture(t, binary, bug)
				return
			}
			r, s := start(t, binary, bug)
			r.judge(s)
		})
	}
}

// run is a cluster of one controller and two agents, which both have the bug.
type run struct {
	*testing.T
	ctx      context.Context
	cluster  *harness.Cluster
	topicID  uint64
	from, to *harness.Process
	// fired is the file that the bug creates.
	fired string
}

// start starts a cluster, fills the partition and moves it.
func start(t *testing.T, binary string, bug Bug) (*run, scenario) {
	r, s := prepare(t, binary, bug, "--lease-ttl", "10s", "--dead-after", "30s")
	s.move()
	return r, s
}

// prepare starts a cluster and fills the partition.
func prepare(t *testing.T, binary string, bug Bug, controllerArgs ...string) (*run, scenario) {
	ctx, cancel := context.WithTimeout(context.Background(), runTimeout)
	t.Cleanup(cancel)
	c, err := harness.New(harness.Options{
		Dir: t.TempDir(), Release: binary, Controllers: 1,
		ControllerArgs: append(controllerArgs, "--tick", "50ms"),
		AgentArgs:      []string{"--heartbeat-interval", "200ms"},
	})
	must(t, err)
	r := &run{T: t, ctx: ctx, cluster: c, fired: filepath.Join(c.Dir, "fired")}
	s := scenarios[bug.Scenario](r)
	t.Cleanup(func() {
		if t.Failed() && os.Getenv("PLANTED_LOGS") != "" {
			t.Log(c.Logs())
		}
		c.KillAll()
	})
	must(t, c.Start(ctx))
	must(t, c.API.UpdateSettings(ctx, &planev1.Settings{
		RebalancePaused: new(true), ReclaimAfter: durationpb.New(reclaimAfter),
	}))
	addAgent := func(name string) *harness.Process {
		p, err := c.PrepareAgent(name, s.agentArgs(name)...)
		must(t, err)
		p.Env = []string{
			trigger.BugVariable + "=" + bug.Name, trigger.FiredVariable + "=" + r.fired, faults.EnvPatient + "=1",
		}
		must(t, c.StartAgain(ctx, p))
		return p
	}
	r.from = addAgent(source)
	s.create()
	must(t, c.API.AwaitOpen(ctx, topic))
	r.topicID = r.assignment().GetPartition().GetTopicId()
	s.fill()
	r.to = addAgent(destination)
	return r, s
}

func (r *run) cli(args ...string) {
	r.Helper()
	_, err := r.cluster.CLI(r.ctx, args...)
	must(r.T, err)
}

func (r *run) until(what string, condition func() error) {
	r.Helper()
	must(r.T, harness.Poll(r.ctx, what, condition))
}

func (r *run) assignment() *planev1.Assignment {
	r.Helper()
	all, err := r.cluster.API.Assignments(r.ctx, topic)
	must(r.T, err)
	return all[0]
}

// onlyMatch returns the path that matches the first pattern with a match, or "".
func (r *run) onlyMatch(patterns ...string) string {
	for _, pattern := range patterns {
		found, err := filepath.Glob(pattern)
		if err != nil || len(found) > 1 {
			r.Fatalf("%s matches %v: %v", pattern, found, err)
		}
		if len(found) == 1 {
			return found[0]
		}
	}
	return ""
}

// differences describes the first keys in which two maps differ, or returns nil.
func differences(got, want map[string]string) error {
	all := map[string]string{}
	maps.Copy(all, got)
	maps.Copy(all, want)
	var found []string
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if got[key] != want[key] {
			found = append(found, fmt.Sprintf("%q is {%s}, want {%s}", key, got[key], want[key]))
		}
	}
	return harness.Check(found == nil, "%d differ: %s", len(found), strings.Join(found[:min(len(found), 2)], "; "))
}
