package cluster_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// finding waits until status has a finding with the given cause, or one whose text contains it.
func (e *env) finding(want string) (found *planev1.StatusFinding) {
	e.Helper()
	e.until("status shows "+want, func() error {
		status := e.status()
		for _, f := range status.GetFindings() {
			if f.GetCause() == want || strings.Contains(f.GetText(), want) {
				found = f
				return nil
			}
		}
		return fmt.Errorf("it shows %q", status.GetReasons())
	})
	return found
}

func (e *env) awaitOK() {
	e.Helper()
	var logged []string
	e.until("status is OK", func() error {
		status := e.status()
		if reasons := status.GetReasons(); !slices.Equal(reasons, logged) {
			logged = reasons
			e.Logf("status: %q", reasons)
		}
		return harness.Check(status.GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_OK, "%q",
			status.GetReasons())
	})
}

// unhealthyEverywhere checks that a node's problem shows in status, readiness, log and metrics, and that a new topic
// avoids the node.
func (e *env) unhealthyEverywhere(agent *harness.Process, cause string) {
	e.Helper()
	if f := e.finding(cause); f.GetNode() != agent.Name {
		e.Errorf("the finding blames another node: %v", f)
	}
	e.must(e.ready(agent, http.StatusServiceUnavailable, cause))
	e.until("the agent logs it", func() error {
		return harness.Check(strings.Contains(agent.LogTail(1<<20), cause), "no")
	})
	for p, metric := range map[*harness.Process]string{
		agent: "naradnode_health_problems", e.leader(): "naradplane_nodes_unhealthy",
	} {
		_, text, err := rest(e.ctx, http.MethodGet, "http://"+p.Address+"/metrics", nil)
		e.must(err)
		if !regexp.MustCompile(metric + `\{cause="` + cause + `".*\} 1\n`).MatchString(text) {
			e.Errorf("%s of %s does not count %s", metric, p.Name, cause)
		}
	}
	e.create("later", 4)
	for i := range uint32(4) {
		if e.assignment("later", i).GetOwner() == agent.Name {
			e.Errorf("later/%d was placed on %s", i, agent.Name)
		}
	}
}

// startOn starts a controller and agent-1, whose data directory is dir.
func startOn(t *testing.T, dir string, agentArgs ...string) *env {
	return startWith(t, 1, 1, func(o *harness.Options) {
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.AgentArgs = slices.Concat(o.AgentArgs, agentArgs)
		o.Place = placeIn("agent-1", dir)
	})
}

func placeIn(daemon, dir string) func(string) (harness.Placement, error) {
	return func(name string) (p harness.Placement, err error) {
		if name == daemon {
			p.DataDir = dir
		}
		return p, nil
	}
}

func TestHungControllerDiskIsReported(t *testing.T) {
	t.Parallel()
	disk, dir := mounts.NewFaulty(t)
	e := startWith(t, 3, 1, func(o *harness.Options) {
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.Place = placeIn("ctl-3", dir)
	})
	e.does("cluster", "controllers", "transfer-leader", "ctl-1")
	e.awaitOK()
	disk.Hang(true)
	defer disk.Hang(false)
	e.until("ctl-3 is not ready", func() error {
		return e.ready(e.cluster.Process("ctl-3"), http.StatusServiceUnavailable, "disk_stalled")
	})
	stalled := e.problem("controller_unhealthy", "controller ctl-3")
	disk.Hang(false)
	stalled.run().resolved() // a restart is suggested only if the controller has stopped replicating
	e.awaitOK()
}

func TestHungDiskIsReportedWithoutTraffic(t *testing.T) {
	t.Parallel()
	disk, dir := mounts.NewFaulty(t)
	e := startOn(t, dir)
	e.topic("orders", 2)
	e.fill("orders", 1<<20)
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2"))
	disk.Hang(true)
	defer disk.Hang(false)
	// Until the stall is detected, the agent is still assigned partitions, which it cannot pick up.
	e.must2(e.cluster.API.CreateTopic(e.ctx, "early", 6))
	e.unhealthyEverywhere(e.cluster.Agents[0], "disk_stalled")
	stalled := e.problem("disk_stalled", "check the device")
	e.says(fmt.Sprintf("dry run: %d moves", e.members()["agent-1"].GetOwned()), e.advice(stalled.next())...)
	unreported := e.problem("unreported", "restart its agent")
	disk.Hang(false)
	stalled.resolved()
	unreported.run().resolved()
	e.does("cluster", "rebalance", "resume")
	e.awaitOK()
	e.traffic("orders")
	e.verdict()
}

// The disk is far from high_disk_percent: only min_disk_free makes the agent refuse producers.
func TestRefusedProducersAreReported(t *testing.T) {
	t.Parallel()
	e := startWithMarksOn(t, mounts.NewSmall(t, 256<<20).Dir, "--min-disk-free", "200MiB", "--segment-bytes", "1MiB")
	e.topic("orders", 1)
	e.fill("orders", 24<<20)
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2"))
	agent := e.cluster.Agents[0]
	e.must(os.WriteFile(filepath.Join(agent.DataDir, "core"), make([]byte, 36<<20), 0o600))
	e.unhealthyEverywhere(agent, "disk_full")
	full := e.problem("disk_full", "shorten a retention").run()
	e.follow(full.GetText(), "TOPIC", "orders", "DURATION", "1s")
	full.resolved()
	e.must(e.cluster.WaitReady(e.ctx, agent))
	e.does("produce", "orders", "accepted again", "--agent", agent.Address)
}

func TestHungServiceAndHungStopAreReported(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	e.pause()
	source, destination := newRedis(t), newRedis(t)
	hang := filepath.Join(t.TempDir(), "hang")
	commands, err := os.ReadFile(source.driver)
	e.must(err)
	text := strings.Replace(string(commands), "shutdown'", "shutdown; while [ -e "+hang+" ]; do sleep 0.1; done'", 1)
	e.must(os.WriteFile(source.driver, []byte(text+"health: redis-cli -e -p "+source.port+" ping\n"), 0o600))
	e.host("agent-1", "redis", source)
	e.says("created", "topic", "create", "cache", "--store", "redis", "--partitions", "1")
	e.must(e.cluster.API.AwaitOpen(e.ctx, "cache"))
	e.host("agent-2", "redis", destination)
	e.must2(source.call(e.ctx, "set", "key", "kept"))

	serves := func() error {
		value, err := source.call(e.ctx, "get", "key")
		return errors.Join(err, harness.Check(value == "kept", "got %q", value))
	}
	pid, err := strconv.Atoi(source.pid())
	e.must(err)
	func() {
		e.must(syscall.Kill(pid, syscall.SIGSTOP))
		defer syscall.Kill(pid, syscall.SIGCONT)
		hung := e.problem("service_down", fmt.Sprintf(`run "kill -KILL %d"`, pid))
		if hung.GetPartition() != "cache/0" {
			t.Errorf("the finding names another partition: %v", hung)
		}
		e.must(e.cluster.WaitReady(e.ctx, e.cluster.Agents[0])) // readiness is about the node
		if want := fmt.Sprintf("kill -KILL %d", pid); hung.next() != want {
			t.Fatalf("the remedy is %q, want %q", hung.next(), want)
		}
		hung.run()
		e.until("the agent restarts the service", serves)
		hung.resolved()
	}()
	e.awaitOK()

	e.must(os.WriteFile(hang, nil, 0o600))
	defer os.Remove(hang)
	e.set(&settings{HandoffTtl: durationpb.New(time.Minute)})
	e.begin("cache", 0, "agent-2")
	e.problem("command_hung", "cancel it").run().resolved()
	e.until("the source serves again", serves)
	e.awaitOK()
}

// TestAdviceLeadsToRecovery runs only what status and error messages suggest, verbatim.
func TestAdviceLeadsToRecovery(t *testing.T) {
	t.Parallel()
	e := startOn(t, "", "--segment-bytes", "262144")
	topic := e.topic("orders", 1)
	e.fill("orders", 2<<20)

	segments, err := filepath.Glob(filepath.Join(e.cluster.Agents[0].Partition(topic.GetTopicId(), 0), "*.log"))
	e.must(err)
	segment, err := os.OpenFile(segments[0], os.O_WRONLY, 0)
	e.must(err)
	e.must2(segment.WriteAt([]byte("bit rot"), 10000))
	e.must(segment.Close())
	e.cli("consume", "orders", "--group", "readers", "--max", "10") // it runs into the damage
	damaged := e.problem("damaged", "")
	message, code := damaged.next(), -1
	for step := 0; code != 0; step++ {
		if step == 3 {
			t.Fatalf("the advice does not end: %s", message)
		}
		message, code = e.cli(e.advice(message)...)
	}
	if out := e.does("cluster", "status", "-o", "wide"); strings.Contains(out, "damaged") {
		t.Error("status still shows the damage after the repair has returned")
	}
	damaged.resolved()
	e.awaitOK()

	e.must2(e.cluster.AddAgent(e.ctx, "agent-2"))
	e.does("cluster", "decommission", "agent-1", "--yes")
	e.does("cluster", "maintenance", "start", "agent-1")
	e.problem("paused", "leave: rebalancing is paused").run().resolved()
	e.problem("maintenance", "leave: node agent-1 is in maintenance").run().resolved()
	e.moved("orders", 0, "agent-2")
	e.awaitOK()

	spare, err := e.cluster.AddAgent(e.ctx, "agent-3", "--voter", "ctl-1")
	e.must(err)
	e.must2(e.cluster.AddController("ctl-2"))
	e.must(e.cluster.API.AwaitVoters(e.ctx, 2))
	e.does(e.advice(e.wants(3, "min_voters", "cluster", "decommission", spare.Name, "--yes"))...)
	e.pause()
	e.move("orders", 0, spare.Name)
	e.does("cluster", "decommission", spare.Name, "--yes")
	e.does("cluster", "settings", "set", "min_voters=2") // raised during the drain
	e.does("cluster", "rebalance", "resume")
	e.problem("voter_guard", "").run().resolved()
	e.must(e.cluster.API.AwaitVoters(e.ctx, 1))
	e.awaitOK()
}
