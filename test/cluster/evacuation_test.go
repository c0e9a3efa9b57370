package cluster_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// ownersOf returns the owner of each partition of the topics.
func (e *env) ownersOf(topics ...string) map[string]string {
	e.Helper()
	owners := map[string]string{}
	for _, topic := range topics {
		assignments, err := e.cluster.API.Assignments(e.ctx, topic)
		e.must(err)
		for i, a := range assignments {
			owners[fmt.Sprint(topic, "/", i)] = a.GetOwner()
		}
	}
	return owners
}

// Three hosts with a controller, an agent, logs, Redis and PostgreSQL are rebooted one after the other under writes.
func TestRollingRebootOfBuiltinDatabases(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 0, patient...)
	e.set(&settings{HandoffTtl: durationpb.New(20 * time.Second), ReclaimAdoptedAfter: durationpb.New(24 * time.Hour)})
	kinds, hosts := []string{"postgresql", "redis"}, map[string][]stores.Store{}
	servers := map[string][]*stores.Builtin{}
	for i, controller := range e.cluster.Controllers {
		node := fmt.Sprint("node-", i+1)
		dir := stores.ShortDir(t)
		args := []string{"--voter", controller.Name, "--stores-dir", dir}
		for _, kind := range kinds {
			host, err := stores.NewBuiltin(kind, dir)
			e.must(err)
			t.Cleanup(func() { e.cluster.KillAll(); e.must(host.Stop()) })
			hosts[kind], servers[node] = append(hosts[kind], host), append(servers[node], host)
			args = append(args, "--stores", kind+"="+host.Driver())
		}
		e.must2(e.cluster.AddAgent(e.ctx, node, args...))
		e.until(node+" has the stores", func() error {
			return harness.Check(len(e.members()[node].GetNode().GetStores()) == 2, "it has not")
		})
	}
	var databases []*notes
	for i, kind := range kinds {
		node := fmt.Sprint("node-", i+1)
		dir := e.existing(servers[node][i], kind+"/0")
		e.does("store", "adopt", kind, "--store", kind, "--node", node, "--dir", dir)
		e.moved(kind, 0, node)
		databases = append(databases, e.notes([]string{kind + "/0"}, hosts[kind]...))
	}
	e.create("orders", 6)
	e.load.SetAgents(e.cluster.AgentAddresses())
	e.traffic("orders")
	before := e.ownersOf("orders", "postgresql", "redis")

	for i, controller := range e.cluster.Controllers {
		agent := e.cluster.Agents[i]
		e.awaitOK()
		e.does("cluster", "controllers", "transfer-leader", controller.Name)
		e.wants(0, "is safe to stop", "cluster", "maintenance", "start", agent.Name, "--evacuate", "--wait")
		if e.leader() == controller {
			t.Errorf("%s still leads", controller.Name)
		}
		e.must(agent.Kill())
		e.must(controller.Kill())
		for _, host := range servers[agent.Name] {
			if running, err := host.Servers(); err != nil || len(running) > 0 {
				t.Errorf("%s still runs %v: %v", agent.Name, running, err)
			}
		}
		e.flows(200)
		for _, db := range databases {
			db.more()
		}
		e.starts(controller)
		e.must(agent.Start()) // it is not ready for producers while it is evacuated
		e.wants(0, "have returned", "cluster", "maintenance", "stop", agent.Name, "--wait")
		if now := e.ownersOf("orders", "postgresql", "redis"); !maps.Equal(now, before) {
			t.Fatalf("after the reboot of %s the owners are %v, were %v", agent.Name, now, before)
		}
	}
	e.awaitOK()
	history, err := e.cluster.API.Moves(e.ctx, true)
	e.must(err)
	if got := len(history.GetHistory()); got != 2*len(before) {
		t.Errorf("%d partitions took %d moves: %v", len(before), got, history.GetHistory())
	}
	t.Log(e.does("cluster", "moves", "--history"))
	for _, db := range databases {
		db.more()
		db.kept()
	}
	e.verdict()
}

func TestEvacuationObstaclesAndTheirRemedies(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 0, patient...)
	for i, controller := range e.cluster.Controllers {
		e.must2(e.cluster.AddAgent(e.ctx, fmt.Sprint("node-", i+1), "--voter", controller.Name))
	}
	e.create("orders", 6)
	e.does("topic", "update", "orders", "--balance", "off")
	e.load.SetAgents(e.cluster.AgentAddresses())
	e.traffic("orders")
	before := e.ownersOf("orders")
	own := slices.DeleteFunc(slices.Sorted(maps.Keys(before)), func(p string) bool { return before[p] != "node-1" })
	evacuate := func(node string, args ...string) []string {
		return append([]string{"cluster", "maintenance", "start", node, "--evacuate"}, args...)
	}

	e.does("cluster", "partition", "pin", own[0])
	unchanged := e.changesNothing()
	e.wants(3, "--evacuate --override-pins", evacuate("node-1", "--dry-run")...)
	e.wants(2, "need --evacuate", "cluster", "maintenance", "start", "node-1", "--wait")
	unchanged()
	e.does("cluster", "maintenance", "start", "node-2")
	e.wants(3, "no quorum", evacuate("node-1")...)
	e.does("cluster", "maintenance", "stop", "node-2")
	e.does(evacuate("node-1")...)
	e.problem("pinned", "can't be evacuated").run().resolved()
	leader := e.leader()
	e.restart(leader)
	e.must(e.cluster.WaitReady(e.ctx, leader))
	e.until("the quorum can spare node-1", func() error {
		out, code := e.cli(evacuate("node-1", "--dry-run")...)
		return harness.Check(code == 0, "%s", out)
	})
	e.wants(0, "safe to stop", evacuate("node-1", "--wait")...)
	e.wants(3, "min_voters", "cluster", "decommission", "node-1", "--yes")
	e.wants(3, "cluster maintenance stop", "cluster", "decommission", "node-1", "--cancel")
	e.awaitOK()

	// The quorum needs two of the three hosts.
	e.wants(3, "no quorum", evacuate("node-2")...)
	e.does("cluster", "settings", "set", "min_voters=2")
	e.wants(3, "evacuated hosts are down", "cluster", "controllers", "remove", "ctl-2")
	e.must(e.cluster.Process("ctl-3").Kill())
	e.problem("quorum", "node-1").run().resolved()

	e.does("cluster", "partition", "pin", own[1])
	e.does("cluster", "members", "label", "node-1", "disk=tape")
	e.does("topic", "update", "orders", "--require", "disk!=tape")
	e.does("cluster", "maintenance", "stop", "node-1")
	e.finding("cannot_return")
	e.does("topic", "update", "orders", "--require", "")
	e.does("cluster", "maintenance", "stop", "node-1", "--wait")
	if now := e.ownersOf("orders"); now[own[0]] != "node-1" || now[own[1]] == "node-1" {
		t.Errorf("%s should have returned, and %s, which was pinned since, should not: %v", own[0], own[1], now)
	}

	e.does(evacuate("node-1", "--wait", "--override-pins")...)
	e.does("topic", "update", "orders", "--require", "disk!=tape")
	e.does("cluster", "maintenance", "stop", "node-1")
	e.problem("cannot_return", "does not satisfy").run().resolved()
	e.awaitOK()
	e.verdict()
}

func TestEvacuatedHostLeavesWithoutReceivingPartitions(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.create("orders", 2)
	e.traffic("orders")
	e.does("cluster", "maintenance", "start", "agent-2", "--evacuate", "--wait")
	e.does("cluster", "decommission", "agent-2", "--dry-run")

	// The stopped agent keeps the decommission from finishing.
	agent := e.cluster.Process("agent-2")
	e.must(agent.Kill())
	e.does("cluster", "decommission", "agent-2", "--yes")
	e.says("stays in maintenance", "cluster", "decommission", "agent-2", "--cancel")
	e.does("cluster", "decommission", "agent-2", "--yes")
	e.must(agent.Start())
	e.says("has left the cluster", "cluster", "decommission", "agent-2", "--yes", "--wait")
	if history := e.does("cluster", "moves", "--history"); strings.Count(history, "flipped") != 1 {
		t.Errorf("only the evacuation should have moved a partition:\n%s", history)
	}
	e.verdict()
}

func TestEvacuationOfTheSoleControllersHostNeedsForce(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.must2(e.cluster.AddAgent(e.ctx, "node-1", "--voter", "ctl-1"))
	e.create("orders", 2)
	evacuate := []string{"cluster", "maintenance", "start", "node-1", "--evacuate", "--wait"}
	unchanged := e.changesNothing()
	e.wants(3, "cluster commands stop", evacuate...)
	unchanged()
	e.mentions(e.does(append(evacuate, "--force")...), "warning: without controller ctl-1", "is safe to stop")
	e.must(e.cluster.Process("node-1").Kill())
	e.nodeIs("node-1", planev1.NodeStatus_NODE_STATUS_DEAD)
	e.wants(0, "is safe to stop", evacuate...)
	e.must(e.cluster.Process("node-1").Start())
	e.does("topic", "update", "orders", "--balance", "off")
	e.does("cluster", "maintenance", "stop", "node-1", "--no-return", "--wait")
	e.placed("orders", map[string]int{"agent-1": 2})
	e.awaitOK()

	// Giving up the return also cancels the moves that have not flipped.
	e.does("topic", "update", "orders", "--cutover", "manual")
	e.does("cluster", "maintenance", "start", "agent-1", "--evacuate", "--force")
	e.says("manual cutover", "cluster", "moves", "-o", "wide")
	e.does("cluster", "maintenance", "stop", "agent-1", "--no-return")
	if out := e.does("cluster", "moves"); strings.Contains(out, "orders/") {
		t.Errorf("the evacuation's moves continue: %s", out)
	}
}

func TestEvacuationAcrossARestore(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.does("topic", "create", "orders", "--partitions", "2", "--balance", "off")
	e.placed("orders", map[string]int{"agent-1": 1, "agent-2": 1})
	e.does("cluster", "maintenance", "start", "agent-2", "--evacuate", "--force", "--wait")
	file := e.snapshot()
	e.loseControllers()
	e.restore(file)
	e.wants(0, "have returned", "cluster", "maintenance", "stop", "agent-2", "--wait")
	e.placed("orders", map[string]int{"agent-1": 1, "agent-2": 1})
	e.wants(0, "controllers were restored", "cluster", "maintenance", "stop", "agent-1", "--wait")
}
