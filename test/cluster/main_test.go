// Package cluster_test runs whole clusters of real processes on loopback and real disks. Tests with traffic end by
// checking the ledger: every acknowledged record must have been delivered.
//
// main_test.go starts a cluster with clients, and steps_test.go has the shared actions and waits. pages_test.go replays
// the transcripts in the manual. Each other file covers one feature or class of faults.
//
// Tests mostly wait, so they call t.Parallel, unless a comment says why they need the machine to themselves. `make
// cluster` runs nothing beside those tests.
package cluster_test

import (
	"context"
	"errors"
	"flag"
	"os"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// basicTests are a rebalance, a decommission and kills during moves. `make test` runs only these. They need only Go and
// the release binary, because the binary with fault points takes over a minute to compile.
var basicTests = []string{"TestNewAgentReceivesItsShare", "TestDecommissionTheLeadersHost", "TestKillControllers"}

var binaries struct{ release, faults string }

func TestMain(m *testing.M) {
	if code, ran := mounts.RerunAsRoot(); ran {
		os.Exit(code)
	}
	flag.Parse()
	faults := &binaries.faults
	if !need.SlowTestsRun() {
		faults = nil
	}
	os.Exit(harness.Main(withRemedyCheck{m}, &binaries.release, faults))
}

// env is a running cluster with a ledger.
type env struct {
	*testing.T
	ctx     context.Context
	cluster *harness.Cluster
	ledger  *harness.Ledger
	load    *harness.Load
	owners  *harness.Owners
	clients context.Context // for consumers and watchers; cancelled by finish
	finish  func()
}

// fast shortens the timings while keeping their default proportions.
var fast = struct{ controller, agent []string }{
	controller: []string{"--lease-ttl", "1s", "--dead-after", "2500ms", "--tick", "50ms", "--plan-interval", "1s"},
	agent:      []string{"--heartbeat-interval", "200ms"},
}

// patient overrides fast for tests in which a busy machine must not get a node declared dead.
var patient = []string{"--lease-ttl", "3s", "--dead-after", "8s", "--tick", "200ms"}

// start runs a cluster until the test ends. Except in basicTests, every daemon uses the binary with fault points.
func start(t *testing.T, controllers, agents int, controllerArgs ...string) *env {
	t.Helper()
	return startWith(t, controllers, agents, func(o *harness.Options) {
		o.ControllerArgs = slices.Concat(o.ControllerArgs, controllerArgs)
	})
}

// startWith is start with other options.
func startWith(t *testing.T, controllers, agents int, change func(*harness.Options)) *env {
	t.Helper()
	basic := slices.Contains(basicTests, t.Name())
	if !basic {
		need.Slow(t)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 8*time.Minute)
	t.Cleanup(cancel)
	opts := harness.Options{
		Dir: t.TempDir(), Release: binaries.release, Faults: binaries.faults, Controllers: controllers,
		ControllerArgs: fast.controller, AgentArgs: fast.agent, FaultsFor: func(string) bool { return !basic },
	}
	change(&opts)
	c, err := harness.New(opts)
	if err != nil {
		t.Fatal(err)
	}
	e := &env{T: t, ctx: ctx, cluster: c, ledger: harness.NewLedger()}
	e.clients, e.finish = context.WithCancel(ctx)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(c.Logs())
		}
		c.KillAll()
	})
	e.must(c.Start(ctx))
	e.must(c.AddAgents(ctx, agents))
	// The settings need a feature level, which the leader refuses until the last controller has started.
	set := &planev1.Settings{
		RebalanceDelay: durationpb.New(100 * time.Millisecond), ReclaimAfter: durationpb.New(200 * time.Millisecond),
		HandoffTtl: durationpb.New(2 * time.Second), ForcePromoteAfter: durationpb.New(time.Second),
		ReclaimAdoptedAfter: durationpb.New(0),
	}
	e.until("the settings are applied", func() error { return c.API.UpdateSettings(ctx, set) })
	e.owners = e.cluster.WatchOwners(e.clients, c.ControllerAddresses())
	e.load = e.cluster.NewLoad(e.ledger, c.AgentAddresses())
	t.Cleanup(func() { e.finish(); e.load.WaitConsumers(); e.owners.Wait() })
	return e
}

func (e *env) must(err error) {
	e.Helper()
	if err != nil {
		e.Fatal(err)
	}
}

// must2 is must for calls that also return a value.
func (e *env) must2(_ any, err error) {
	e.Helper()
	e.must(err)
}

// topic creates a topic, waits until it is open everywhere, and pauses rebalancing, so that a test's own moves are the
// only changes.
func (e *env) topic(name string, partitions uint32) *planev1.Topic {
	e.Helper()
	e.pause()
	return e.create(name, partitions)
}

// create creates a topic and waits until it is open. Unlike topic, it does not pause rebalancing.
func (e *env) create(name string, partitions uint32) *planev1.Topic {
	e.Helper()
	t, err := e.cluster.API.CreateTopic(e.ctx, name, partitions)
	e.must(err)
	e.must(e.cluster.API.AwaitOpen(e.ctx, name))
	return t
}

// orders creates the topic "orders" as topic does, fills it with the given number of bytes, and starts traffic.
func (e *env) orders(partitions uint32, bytes int) *planev1.Topic {
	e.Helper()
	t := e.topic("orders", partitions)
	if bytes > 0 {
		e.fill("orders", bytes)
	}
	e.traffic("orders")
	return t
}

// traffic runs keyed producers and consumers of a topic until verdict is called.
func (e *env) traffic(topic string) { e.trafficEvery(topic, 5*time.Millisecond) }

// trafficEvery is traffic with pauses between a producer's requests.
func (e *env) trafficEvery(topic string, pause time.Duration) {
	for i := range 2 {
		e.load.Consume(e.clients, topic, "test", i)
		e.load.Produce(e.ctx, harness.Producer{Topic: topic, Batch: 5, Size: 100, Pause: pause, Start: i, Keys: 64})
	}
}

// fill produces a number of bytes into a topic, in records of 4 KiB, and waits for their acknowledgement.
func (e *env) fill(topic string, bytes int) { e.fillWith(topic, bytes, false) }

// fillWith is fill with a choice of values: random ones, or ones that compress very well.
func (e *env) fillWith(topic string, bytes int, random bool) {
	e.Helper()
	load := e.cluster.NewLoad(e.ledger, e.cluster.AgentAddresses())
	load.Produce(e.ctx, harness.Producer{
		Topic: topic, Batch: 200, Size: 4096, Records: uint64(bytes / 4096), Keys: 64, Random: random,
	})
	load.WaitProducers()
}

// verdict stops the traffic and checks that every acknowledged record was delivered and no epoch had two owners.
func (e *env) verdict() {
	e.Helper()
	e.load.StopProducers()
	drained := errors.Join(e.load.Drain(e.ctx), e.load.FindLost(e.ctx, e.cluster.API))
	e.finish()
	e.load.WaitConsumers()
	t := e.ledger.Tally()
	e.Logf("ledger: acknowledged=%d delivered=%d lost=%d duplicates=%d produce_max=%s consume_gap_max=%s",
		t.Acknowledged, t.Delivered, t.Lost, t.Duplicates, t.ProduceMax, t.ConsumeGapMax)
	if drained != nil {
		e.Errorf("I2: %v", drained)
	}
	for _, v := range slices.Concat(t.Faults(), t.Refused()) {
		e.Errorf("I2: %s", v)
	}
	for _, v := range e.owners.Violations() {
		e.Errorf("I1: %s", v)
	}
}
