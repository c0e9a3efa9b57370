package cluster_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// diskUsed returns the usage of one of a node's disks in percent, or zero until the node reports it.
func (e *env) diskUsed(node string, disk int) uint64 {
	disks := e.members()[node].GetDisks()
	if len(disks) <= disk {
		return 0
	}
	return 100 - 100*disks[disk].GetFreeBytes()/disks[disk].GetTotalBytes()
}

// closedWindow returns a setting that defers all balancing for the duration of a test.
func closedWindow() string {
	return fmt.Sprintf("rebalance_window=%s:00-%[1]s:30", time.Now().UTC().Add(12*time.Hour).Format("15"))
}

// Producers write more to agent-1 than its disk holds, through all agents. The cluster moves partitions off it without
// an operator, although the window is closed, and no request fails.
func TestFillingDiskIsRelieved(t *testing.T) {
	t.Parallel()
	const topics, each = 9, 40 << 20
	sizes := map[string]int64{"agent-1": 120 << 20, "agent-2": 1 << 30, "agent-3": 1 << 30}
	dirs := map[string]string{}
	for name, size := range sizes {
		dirs[name] = mounts.NewSmall(t, size).Dir
	}
	e := startWith(t, 1, 3, func(o *harness.Options) {
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.AgentArgs = slices.Concat(o.AgentArgs, []string{"--min-disk-free", "1MiB", "--segment-bytes", "4MiB"})
		o.Place = func(name string) (harness.Placement, error) { return harness.Placement{DataDir: dirs[name]}, nil }
	})
	e.does("cluster", "settings", "set", "high_disk_percent=60", closedWindow())
	var filling []string
	for i := range topics {
		name := fmt.Sprint("t", i)
		if e.create(name, 1); e.assignment(name, 0).GetOwner() == "agent-1" {
			filling = append(filling, name)
		}
	}
	if len(filling)*each < int(sizes["agent-1"]) {
		t.Fatalf("agent-1 owns only %v", filling)
	}
	for i, name := range filling {
		e.load.Consume(e.clients, name, "test", i)
		e.load.Produce(e.ctx, harness.Producer{
			Topic: name, Batch: 2, Size: 32 << 10, Records: each / (32 << 10), Pause: 20 * time.Millisecond, Start: i,
		})
	}
	e.load.WaitProducers()
	e.until("agent-1 is below the high mark", func() error {
		return harness.Check(e.diskUsed("agent-1", 0) <= 60, "it is at %d %%", e.diskUsed("agent-1", 0))
	})
	e.says("relief: agent-1's disk is", "cluster", "events")
	e.awaitOK()
	e.verdict()
	if tally := e.ledger.Tally(); tally.Acknowledged != len(filling)*each/(32<<10) {
		t.Errorf("not every record was acknowledged: %+v", tally)
	}
}

// Other data fills the disk. While the old copy of the first move awaits deletion, no second partition moves.
func TestOldCopiesCountAsFreed(t *testing.T) {
	t.Parallel()
	disk := mounts.NewSmall(t, 100<<20).Dir
	e := startOn(t, disk, "--min-disk-free", "1MiB", "--segment-bytes", "4MiB")
	e.does("cluster", "settings", "set", "high_disk_percent=60", "reclaim_after=1h", closedWindow())
	for _, name := range []string{"a", "b", "c"} {
		e.create(name, 1)
		e.fill(name, 16<<20)
	}
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2", "--data-dir", filepath.Join(mounts.NewSmall(t, 1<<30).Dir, "agent")))
	t.Cleanup(e.cluster.KillAll)
	var ballast uint64
	e.until("agent-1 reports its partitions", func() error {
		m := e.members()["agent-1"]
		ballast = m.GetDiskFreeBytes() - 36<<20
		return harness.Check(m.GetBytes() >= 48<<20, "it reports %v", m)
	})
	e.randomFile(filepath.Join(disk, "ballast"), int(ballast))
	e.until("agent-1 reports an old copy", func() error {
		m := e.members()["agent-1"]
		return harness.Check(m.GetDisks()[0].GetReleasingBytes() >= 16<<20, "it reports %v", m)
	})
	e.mentions(e.does("cluster", "plan"), "no moves are planned", "will be freed")
	if m := e.members()["agent-1"]; m.GetOwned() != 2 || m.GetOutbound() != 0 {
		t.Errorf("agent-1 should have shed one partition: %v", m)
	}
}

// While relief is paused, the disk fills up. Status reports the records that wait, and a move that delivers them.
func TestAdvisedMoveRelievesAFullDisk(t *testing.T) {
	t.Parallel()
	e := startWithMarksOn(t, mounts.NewSmall(t, 64<<20).Dir, "--min-disk-free", "1MiB", "--segment-bytes", "4MiB")
	e.topic("orders", 1)
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2", "--data-dir", filepath.Join(mounts.NewSmall(t, 1<<30).Dir, "agent")))
	t.Cleanup(e.cluster.KillAll)
	e.load.SetAgents(e.cluster.AgentAddresses()[1:])
	e.load.Produce(e.ctx, harness.Producer{
		Topic: "orders", Batch: 4, Size: 64 << 10, Records: 1100, Pause: 5 * time.Millisecond,
	})
	e.load.WaitProducers()
	e.statusDetails("for orders/0 on node agent-1, queued on agent-2")
	e.says("relief: agent-1's disk is", "cluster", "plan", "why-not", "orders/0")
	e.problem("disk_high", "rebalancing is paused; moving orders/0").run().resolved()
	e.moved("orders", 0, "agent-2")
	e.load.Consume(e.clients, "orders", "test", 0)
	e.verdict()
}

// The disks of an adopted directory and of stores_dir are measured, although the data directories have ample space.
func TestDisksOfStoresAreMeasured(t *testing.T) {
	t.Parallel()
	adopted, tiny, ample := mounts.NewSmall(t, 64<<20), mounts.NewSmall(t, 16<<20), mounts.NewSmall(t, 1<<30)
	e := start(t, 1, 0, patient...)
	e.does("cluster", "settings", "set", "high_disk_percent=60")
	a, b, c := newRedis(t), newRedis(t), newRedis(t)
	t.Cleanup(e.cluster.KillAll)
	host := func(name, storesDir string, s *oldRedis) {
		e.host(name, "redis", s, "--data-dir", filepath.Join(ample.Dir, name), "--stores-dir", storesDir)
	}
	a.dir = filepath.Join(adopted.Dir, "redis")
	a.begin()
	e.randomFile(filepath.Join(a.dir, "dump.rdb.bak"), 20<<20)
	host("agent-1", filepath.Join(ample.Dir, "stores-1"), a)
	host("agent-2", tiny.Dir, b)
	e.does("store", "adopt", "db", "--store", "redis", "--node", "agent-1", "--dir", a.dir, "--balance", "on")
	e.moved("db", 0, "agent-1")
	e.says("agent-2 also has data on "+tiny.Dir, "cluster", "members")

	// The destination refuses a manual move, and the planner starts none.
	e.does("cluster", "move", "start", "db/0", "--to", "agent-2")
	e.statusDetails("not enough free space")
	e.does("cluster", "move", "cancel", "db/0")
	e.randomFile(filepath.Join(adopted.Dir, "ballast"), 24<<20)
	full := e.problem("disk_high", "no partition fits on an eligible node within 55 %")
	if !strings.Contains(full.GetText(), "agent-1's disk at "+adopted.Dir) || e.diskUsed("agent-2", 1) > 10 {
		t.Errorf("the status says %q, and agent-2's stores use %d %%", full.GetText(), e.diskUsed("agent-2", 1))
	}

	// The database is about half of the disk's data, so either deleting files or adding a node may be suggested.
	if next := full.next(); !strings.Contains(next, adopted.Dir) && !strings.Contains(next, "--stores redis=") {
		t.Errorf("the remedy is %q", next)
	}
	host("agent-3", filepath.Join(ample.Dir, "stores-3"), c)
	e.moved("db", 0, "agent-3")
	full.resolved()
}

func TestSlowDiskIsAvoided(t *testing.T) {
	t.Parallel()
	disk, dir := mounts.NewFaulty(t)
	e := startOn(t, dir)
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2", "--data-dir", filepath.Join(mounts.NewSmall(t, 1<<30).Dir, "agent")))
	t.Cleanup(e.cluster.KillAll)
	disk.Set(mounts.Faults{SyncDelay: 700 * time.Millisecond})
	e.statusDetails("warning: node agent-1's disk is slow")
	e.create("orders", 4)
	if status := e.status(); e.members()["agent-1"].GetOwned() > 0 ||
		status.GetVerdict() != planev1.ClusterVerdict_CLUSTER_VERDICT_OK {
		t.Errorf("agent-1 is %v, and the status %v", e.members()["agent-1"], status)
	}
}
