package cluster_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

func TestRemediesForPlacementRules(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.does("cluster", "settings", "set", "move_cooldown=0s")
	e.topic("orders", 1)
	e.does("topic", "create", "copy", "--follow", "orders")
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2"))
	e.problem("follower_colocated", "rebalancing is resumed").run().resolved()
	e.does("topic", "delete", "copy")
	e.awaitOK()

	from, to := e.way("orders", 0)
	e.does("topic", "update", "orders", "--require", "zone=nowhere")
	e.problem("no_eligible_node", "zone=nowhere").run("CONSTRAINTS", "disk!=tape").resolved()
	e.does("topic", "update", "orders", "--require", "disk=nvme")
	e.problem("no_eligible_node", "disk=nvme").run("NODE", from).resolved()

	e.does("topic", "update", "orders", "--balance", "off")
	e.wants(0, "is SETTLED\n  balancing is off", "cluster", "plan", "why-not", "orders/0")
	e.does("cluster", "partition", "pin", "orders/0")
	e.does("cluster", "members", "label", to, "disk=nvme")
	e.does("cluster", "members", "label", from, "disk=hdd")
	e.problem("pinned", "").run().resolved()
	e.problem("balance_off", "").run().resolved()
	e.moved("orders", 0, to)
	e.follow(e.does("cluster", "plan", "why-not", "orders/0"))
	e.awaitOK()
}

func TestRemediesForADrainWithoutADestination(t *testing.T) {
	t.Parallel()
	disk := mounts.NewSmall(t, 256<<20)
	e := startWith(t, 1, 1, func(o *harness.Options) {
		keepDiskMarks(t, o)
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.Place = placeIn("agent-2", disk.Dir)
	})
	e.create("orders", 1)
	e.fill("orders", 1<<20)
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2", "--min-disk-free", "1MiB"))
	ballast, err := os.Create(filepath.Join(disk.Dir, "core"))
	e.must(err)
	var free uint64
	e.until("agent-2 reports its disk", func() error {
		free = e.members()["agent-2"].GetDiskFreeBytes()
		return harness.Check(free > 0, "it has not")
	})
	e.must2(ballast.Write(make([]byte, free-20<<20)))
	e.must(ballast.Close())
	high := e.problem("disk_high", "delete other files")
	if largest := e.onHost(high.next()); !strings.Contains(largest, ballast.Name()) {
		t.Errorf("the largest files are %s", largest)
	}
	e.does("cluster", "decommission", "agent-1", "--yes")
	noSpace := e.problem("no_space", "")
	e.does("cluster", "maintenance", "start", "agent-2")
	e.problem("no_receivers", "").run().resolved()
	noSpace.run()
	e.moved("orders", 0, e.cluster.Agents[2].Name)
	noSpace.resolved()
	e.must(os.Remove(ballast.Name()))
	high.resolved()
}

func TestRemediesForStuckMoves(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	e.pause()
	e.does("cluster", "settings", "set", "handoff_ttl=5m", "reclaim_after=1h")
	from, to := e.way("orders", 0)
	destination := e.cluster.Process(to)
	e.arm(to, faults.MoveFrozen, "block", 0)
	e.begin("orders", 0, to)
	e.problem("frozen", "cancel it").run().resolved()
	e.must(harness.DisarmFaults(e.ctx, destination))
	e.moved("orders", 0, from)

	e.must(harness.ArmFault(e.ctx, destination, harness.Arm{Point: faults.MoveBegun, Action: "error", Times: 1000}))
	e.begin("orders", 0, to)
	failing := e.problem("move_retrying", "")
	e.says("time unknown", "cluster", "status")
	fixed := time.Now()
	// Hold the next attempt, so that the move cannot end before the command is run.
	e.arm(from, faults.HandoffGranted, "block", 0)
	e.must(harness.DisarmFaults(e.ctx, destination))
	failing.run()
	e.must(harness.DisarmFaults(e.ctx, e.cluster.Process(from)))
	failing.resolved()
	e.moved("orders", 0, to)
	e.wantValues(e.says("-0299", "topic", "peek", "orders"), numberedValues(0, 300))

	// The old copy's age counts from the move, not from its last write.
	var list planev1.ListCopiesResponse
	e.must(protojson.Unmarshal([]byte(e.says("moved to", "cluster", "partition", "copies", "-o", "json")), &list))
	if since := list.GetCopies()[0].GetSince().AsTime(); since.Before(fixed) {
		t.Errorf("the copy is listed since %s, but it was still served at %s", since, fixed)
	}
}

func TestRemediesForDeadNodes(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1)
	e.does("cluster", "settings", "set", "max_away_percent=10")
	e.topic("orders", 4)
	for _, name := range []string{"agent-2", "agent-3", "agent-4"} {
		e.must2(e.cluster.AddAgent(e.ctx, name))
	}
	down := e.cluster.Agents[2:]
	for _, p := range down {
		e.must(p.Kill())
	}
	for _, p := range down {
		e.nodeIs(p.Name, planev1.NodeStatus_NODE_STATUS_DEAD)
	}
	e.does("cluster", "rebalance", "resume")
	suspended := e.problem("balancing_suspended", "")
	if !strings.Contains(suspended.next(), "restart agent-3, agent-4 as") {
		t.Errorf("the remedy is %q", suspended.next())
	}
	e.does("cluster", "decommission", "agent-4", "--yes")
	e.problem("node_dead", "agent-4").run().resolved()
	dead := e.problem("owner_dead", "agent-3 is dead and owns nothing")
	if !strings.Contains(dead.next(), "restart agent-3 as") {
		t.Errorf("the remedy is %q", dead.next())
	}
	review := e.follow(dead.GetText())
	if !strings.Contains(review, "naradctl-plane cluster members forget agent-3 --accept-loss") {
		t.Fatalf("the dry run says %q", review)
	}
	e.does("cluster", "members", "forget", "agent-3", "--accept-loss")
	dead.resolved()
	suspended.resolved()
	e.placed("orders", map[string]int{"agent-1": 2, "agent-2": 2})
}
