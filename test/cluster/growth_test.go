package cluster_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// inBackground runs a command until the test ends, and returns its output lines.
func (e *env) inBackground(args ...string) *bufio.Scanner {
	ctx, cancel := context.WithCancel(e.ctx)
	args = append(args, e.cluster.Reach(e.cluster.ControllerAddresses()...)...)
	cmd := exec.CommandContext(ctx, binaries.release, args...)
	out, err := cmd.StdoutPipe()
	e.must(err)
	e.must(cmd.Start())
	e.Cleanup(func() { cancel(); _ = cmd.Wait() })
	return bufio.NewScanner(out)
}

// keyOf returns a key that maps to one of a topic's count partitions.
func keyOf(index, count uint32) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint("key-", i); dataplane.PartitionOf([]byte(key), count) == index {
			return key
		}
	}
}

// numberedIn produces the numbered records [from, to) to one of a topic's count partitions.
func (e *env) numberedIn(topic string, index, count uint32, via *harness.Process, from, to int) {
	e.Helper()
	args := []string{"produce", topic, "--key", keyOf(index, count), "--agent", via.Address}
	e.does(append(args, numberedValues(from, to)...)...)
}

// partitionHas waits until a partition holds exactly the numbered records [from, to).
func (e *env) partitionHas(topic string, index uint32, from, to int) {
	e.Helper()
	want := numberedValues(from, to)
	e.wantValues(e.says(want[len(want)-1], "topic", "peek", topic, "--partition", fmt.Sprint(index)), want)
}

func TestGrowthUnderTraffic(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 3, patient...)
	e.orders(2, 0)
	e.says("created", "topic", "create", "copy", "--follow", "orders")
	e.flows(100)

	unchanged := e.changesNothing()
	e.wants(2, "cannot be removed", "topic", "update", "orders", "--partitions", "1", "--yes")
	e.wants(2, "topic update orders --partitions 6", "topic", "update", "copy", "--partitions", "6", "--yes")
	e.wants(0, "would add 4 partitions to the follower copy", "topic", "update", "orders", "-p", "6", "--dry-run")
	refusal := e.wants(3, "(override: --yes)", "topic", "update", "orders", "--partitions", "6")
	if !strings.Contains(refusal, "66% of the keys") {
		t.Errorf("the refusal does not explain key order: %s", refusal)
	}
	unchanged()

	e.wants(0, "partitions: 2 → 6", "topic", "update", "orders", "--partitions", "6", "--yes")
	e.wants(0, "already has", "topic", "update", "orders", "--partitions", "6")
	e.wants(0, "it follows orders", "cluster", "events")
	e.confirmed("orders", "copy")
	e.flows(500)
	_, to := e.way("orders", 5)
	e.move("orders", 5, to)
	e.flows(100)
	e.verdict()
	for i := range 6 {
		if e.does("topic", "peek", "orders", "--partition", fmt.Sprint(i), "--max", "1") == "" {
			t.Errorf("partition %d has received no records", i)
		}
	}
	if _, err := e.load.AuditCopy(e.ctx, "orders", "copy"); err != nil {
		t.Errorf("the follower lacks records: %v", err)
	}
}

// Clients that started before the growth use the added partition, and a group that was reset to the end reads it from
// its start.
func TestRunningClientsPickUpAddedPartitions(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.topic("orders", 1)
	c, err := client.New(client.Options{Controllers: e.cluster.ControllerAddresses()})
	e.must(err)
	defer c.Close()
	producer := c.Producer("orders", client.ProducerOptions{})
	send := func(n int) {
		e.must2(producer.Send(e.ctx, []byte(keyOf(1, 2)), []byte(numberedValues(n, n+1)[0])))
		e.must(producer.Flush(e.ctx))
	}
	followed := e.inBackground("consume", "orders", "--group", "live", "--follow", "--ack")
	receive := func(n int) {
		if !followed.Scan() {
			t.Fatalf("consume --follow has ended before record %d: %v", n, followed.Err())
		}
		e.wantValues(followed.Text(), numberedValues(n, n+1))
	}
	send(0)
	receive(0)
	e.does("group", "reset", "orders", "late", "--to", "end")

	e.does("topic", "update", "orders", "--partitions", "2", "--yes")
	for _, agent := range e.cluster.Agents {
		e.until(agent.Name+" routes the partition", func() error {
			out, code := e.cli("topic", "peek", "orders", "--partition", "1", "--agent", agent.Address)
			return harness.Check(code == 0, "%s", out)
		})
	}
	send(1)
	receive(1)
	e.must(producer.Close(e.ctx))
	e.partitionHas("orders", 1, 1, 2)
	e.wantValues(e.does("consume", "orders", "--group", "late"), numberedValues(1, 2))
}

// The backup knows neither the added partitions nor the node that has them, and that node is down. Another node, which
// holds none of them, recovers the count.
func TestRestoreRecoversAddedPartitions(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.does("cluster", "settings", "set", "reclaim_after=0s")
	topic := e.topic("orders", 1)
	first, backup := e.cluster.Agents[0], e.snapshot()
	late, err := e.cluster.AddAgent(e.ctx, "agent-2")
	e.must(err)
	e.does("topic", "update", "orders", "--partitions", "3", "--yes")
	e.confirmed("orders")
	for _, i := range []uint32{1, 2} {
		for _, to := range []string{first.Name, late.Name} { // so the first node has certainly seen the growth
			if e.assignment("orders", i).GetOwner() != to {
				e.move("orders", i, to)
				e.reclaimed(topic, i)
			}
		}
	}
	e.numberedIn("orders", 1, 3, late, 0, 10)
	e.numberedIn("orders", 2, 3, late, 10, 20)
	e.must(late.Kill())
	e.must(first.Stop(time.Minute))

	// The second backup is of a restored cluster to which no node has reported.
	e.disaster(backup)
	e.wants(3, "has not reported since the restore", "topic", "update", "orders", "--partitions", "2", "--yes")
	e.disaster(e.snapshot())
	e.starts(first)
	e.says("3 partitions", "topic", "describe", "orders")
	e.statusDetails("start any agent that joined after the backup")
	e.starts(late)
	e.confirmed("orders")
	e.numberedIn("orders", 2, 3, first, 20, 30)
	e.partitionHas("orders", 1, 0, 10)
	e.partitionHas("orders", 2, 10, 30)
	e.awaitOK()
	e.does("topic", "update", "orders", "--partitions", "4", "--yes")
	e.confirmed("orders")
}

// A store's added services are started and routed, and keep their data through a restore from before the growth.
func TestStoreTopicGrows(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	load := e.notes([]string{"redis/0", "redis/1"})
	load.shipped("agent-1", "redis")
	load.shipped("agent-2", "redis")
	e.does("topic", "create", "redis", "--store", "redis")
	e.confirmed("redis")
	backup, routes := e.snapshot(), e.inBackground("routes", "redis", "--follow")
	routed := func(partition string) {
		for !strings.Contains(routes.Text(), partition) {
			if !routes.Scan() {
				t.Fatalf("routes has ended without %s: %v", partition, routes.Err())
			}
		}
	}
	routed("redis/0")
	e.wants(0, "the added services start empty", "topic", "update", "redis", "--partitions", "2", "--yes")
	routed("redis/1")
	load.more()
	if owner := e.assignment("redis", 0).GetOwner(); owner == e.assignment("redis", 1).GetOwner() {
		t.Errorf("both partitions are on %s", owner)
	}
	e.disaster(backup)
	e.says("2 partitions", "topic", "describe", "redis")
	e.confirmed("redis")
	load.more()
	load.kept()
}

// A backup lists an adopted directory as not started yet. It was then served and released, so the restored cluster must
// not take it over again.
func TestRestoreLeavesAReleasedDirectoryAlone(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	e.does("cluster", "settings", "set", "reclaim_after=0s")
	r, gate := newRedis(t), filepath.Join(t.TempDir(), "gate")
	commands, err := os.ReadFile(r.driver)
	e.must(err)
	gated := strings.Replace(string(commands), "start: |\n", "start: |\n  test -e "+gate+" || exit 1\n", 1)
	e.must(os.WriteFile(r.driver, []byte(gated), 0o600))
	r.begin()
	e.must2(r.call(e.ctx, "set", "key", "kept"))
	e.must(r.Stop())
	e.host("agent-1", "redis", r)
	e.does("store", "adopt", "shop", "--store", "redis", "--node", "agent-1", "--dir", r.dir, "--start")
	backup := e.snapshot()
	e.must(os.WriteFile(gate, nil, 0o600))
	e.confirmed("shop")
	managed := func() bool {
		records, err := filepath.Glob(filepath.Join(e.cluster.Dir, "agent-1", "stores", "*", "*", "*", "copy.json"))
		e.must(err)
		return len(records) > 0
	}
	if !managed() {
		t.Fatal("the agent has no record of the directory")
	}
	e.wants(2, "cannot gain partitions", "topic", "update", "shop", "--partitions", "2", "--yes")
	e.does("store", "release", "shop")
	e.until("the agent has forgotten the directory", func() error { return harness.Check(!managed(), "it has not") })

	e.disaster(backup)
	released := e.problem("unconfirmed", "deleted or released after the backup, when agent-1 served it")
	if managed() {
		t.Fatal("the agent has taken the directory over again")
	}
	released.run().resolved()
	e.awaitOK()
	if got, err := r.call(e.ctx, "get", "key"); err != nil || !strings.Contains(got, "kept") {
		t.Errorf("the released service answers %q, %v", got, err)
	}
}
