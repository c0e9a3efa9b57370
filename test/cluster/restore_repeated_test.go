package cluster_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// snapshot saves a backup of the controllers.
func (e *env) snapshot() (file string) {
	e.Helper()
	file = filepath.Join(e.TempDir(), "plane.snap")
	e.does("cluster", "snapshot", "save", file)
	return file
}

// disaster destroys the controllers and restores them from a backup.
func (e *env) disaster(file string) {
	e.Helper()
	e.loseControllers()
	e.restore(file)
}

// numbered produces the numbered records [from, to) through an agent. After an outage of the controllers, the agent
// may learn of a topic seconds after it has registered, and accepts nothing for it until then.
func (e *env) numbered(topic string, via *harness.Process, from, to int) {
	e.Helper()
	const notFound = 5
	e.until(via.Name+" knows "+topic, func() error {
		out, code := e.cli(append([]string{"produce", topic, "--agent", via.Address}, numberedValues(from, to)...)...)
		if code != 0 && code != notFound {
			e.Fatalf("produce: exit code %d\n%s", code, out)
		}
		return harness.Check(code == 0, "%s", out)
	})
}

// hasNumbered waits until a topic of one partition holds exactly the first count numbered records.
func (e *env) hasNumbered(topic string, count int) {
	e.Helper()
	e.wantValues(e.says(numberedValues(count-1, count)[0], "topic", "peek", topic), numberedValues(0, count))
}

// storesNumbered reports whether a file of an agent's logs contains the first numbered record.
func (e *env) storesNumbered(agent *harness.Process) (found bool) {
	_ = filepath.WalkDir(filepath.Join(e.cluster.Dir, agent.Name,
		"store"), func(path string, _ fs.DirEntry, _ error) error {
		content, _ := os.ReadFile(path) // directories and files that vanish hold nothing
		found = found || bytes.Contains(content, []byte(numberedValues(0, 1)[0]))
		return nil
	})
	return found
}

// ownerAndOther returns the agent that owns a topic's first partition, and another one.
func (e *env) ownerAndOther(topic string) (owner, other *harness.Process) {
	from, to := e.way(topic, 0)
	return e.cluster.Process(from), e.cluster.Process(to)
}

// A topic's only node is down during a chain of restores, none of whose backups has the topic. Another node has
// acknowledged records for it meanwhile.
func TestRepeatedRestoresRecoverTopics(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.does("cluster", "settings", "set", "reclaim_after=0s")
	e.pause()
	first := e.snapshot()
	e.create("late", 1)
	owner, other := e.ownerAndOther("late")
	e.numbered("late", owner, 0, 50)
	e.must(owner.Kill())
	e.numbered("late", other, 50, 100)
	e.must(other.Stop(time.Minute))

	e.disaster(first)
	e.disaster(e.snapshot())
	e.disaster(e.snapshot())
	e.starts(other)
	e.until("the queue's topic is recovered", func() error {
		_, err := e.cluster.API.Assignments(e.ctx, "late")
		return err
	})
	e.starts(owner)
	e.confirmed("late")
	e.hasNumbered("late", 100)
	e.awaitOK()

	e.does("topic", "delete", "late")
	e.until("a recovered topic's data is deleted with it", func() error {
		return harness.Check(!e.storesNumbered(owner), "it is still there")
	})
}

// Agents follow restores of the same backup and of older ones without restarting, and no ID is issued twice. The last
// backup records a deletion that an earlier restore has undone.
func TestRestoresInAnyOrder(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.does("cluster", "settings", "set", "reclaim_after=0s")
	e.pause()
	e.create("orders", 1)
	owner, other := e.ownerAndOther("orders")
	e.numbered("orders", owner, 0, 10)
	withTopic := e.snapshot()
	e.must(owner.Kill())
	e.does("topic", "delete", "orders")
	withTombstone := e.snapshot()

	var lastID uint64
	topics := []string{"orders"}
	for i, file := range []string{withTopic, withTopic, withTombstone, withTopic} {
		e.disaster(file)
		if i == 0 {
			e.starts(owner)
		}
		e.confirmed(topics...)
		e.awaitOK()
		topics = append(topics, fmt.Sprint("new-", i))
		id := e.create(topics[i+1], 1).GetTopicId()
		if id <= lastID {
			t.Errorf("restore %d issues ID %d after %d", i, id, lastID)
		}
		lastID = id
		e.confirmed(topics...)
		e.numbered("orders", other, 10*(i+1), 10*(i+2))
		e.hasNumbered("orders", 10*(i+2))
	}
	e.move("orders", 0, other.Name)
	e.hasNumbered("orders", 50)
}

// An agent never returns to an earlier restore. It keeps serving, and the advice leads to a healthy cluster.
func TestAgentsRefuseASupersededRestore(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.create("orders", 1)
	agent, ctl := e.cluster.Agents[0], e.cluster.Controllers[0]
	e.numbered("orders", agent, 0, 10)
	file, dir, earlier := e.snapshot(), filepath.Join(e.cluster.Dir, ctl.Name), filepath.Join(t.TempDir(), "earlier")
	restore := []string{"cluster", "snapshot", "restore", file, "--name", ctl.Name, "--advertise", ctl.Address}
	e.does(append(restore, "--data-dir", earlier)...)

	// The later restore ran on a host whose clock was a year ahead.
	e.loseControllers()
	future := fmt.Sprint(time.Now().AddDate(1, 0, 0).UnixMicro())
	e.does(append(restore, "--data-dir", dir, "--after-revision", future)...)
	e.starts(ctl)
	e.confirmed("orders")
	e.loseControllers()
	e.must(os.Rename(earlier, dir))
	e.starts(ctl)

	superseded := e.problem("state_rolled_back", "--after-revision").run()
	e.numbered("orders", agent, 10, 20)
	_, after, _ := strings.Cut(superseded.GetText(), "--after-revision ")
	e.loseControllers()
	restore[3] = filepath.Join(e.cluster.Dir, "plane.snap")
	e.does(append(restore, "--data-dir", dir, "--after-revision", after)...)
	e.starts(ctl)
	superseded.resolved()
	e.confirmed("orders")
	e.hasNumbered("orders", 20)
}

// The backup and the topic's owner have a short retention. Only a node that starts last knows that it was extended.
func TestLongerRetentionWinsInAnyStartOrder(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.pause()
	e.does("topic", "create", "orders", "--partitions", "1", "--retention", "1h")
	e.confirmed("orders")
	owner, other := e.ownerAndOther("orders")
	e.numbered("orders", owner, 0, 10)
	e.must(owner.Kill())
	e.does("topic", "update", "orders", "--retention", "1s", "--yes")
	short := e.snapshot()
	e.does("topic", "update", "orders", "--retention", "forever")
	// The other node has seen the update once it routes a topic that was created later.
	e.does("cluster", "members", "label", other.Name, "role=witness")
	e.does("topic", "create", "later", "--partitions", "1", "--require", "role=witness")
	e.confirmed("later")
	e.must(other.Stop(time.Minute))

	e.disaster(short)
	e.starts(owner)
	e.confirmed("orders")
	e.finding("retention is suspended until node " + other.Name)
	// A topic that is newer than the restore has a confirmed retention. Its expiry shows that retention has run.
	e.does("topic", "create", "canary", "--partitions", "1", "--retention", "1s")
	e.expires("canary", owner)
	e.hasNumbered("orders", 10)

	e.starts(other)
	e.confirmed("later")
	e.does("topic", "delete", "later") // the restore has lost the label that it requires
	e.until("retention resumes", func() error {
		reasons := strings.Join(e.status().GetReasons(), "\n")
		return harness.Check(!strings.Contains(reasons, "retention is suspended"), "%s", reasons)
	})
	e.expires("canary", owner)
	e.hasNumbered("orders", 10)
	if out := e.does("topic", "describe", "orders"); strings.Contains(out, "retention 1s") {
		t.Errorf("the backup's retention is in effect:\n%s", out)
	}
}

// expires produces a record, and changes the retention, which wakes its enforcement, until the record has expired.
func (e *env) expires(topic string, via *harness.Process) {
	e.Helper()
	e.does("produce", topic, "--agent", via.Address, "canary")
	retention := time.Second
	e.until("a record of "+topic+" expires", func() error {
		retention += time.Millisecond
		e.does("topic", "update", topic, "--retention", retention.String(), "--yes")
		out, code := e.cli("topic", "peek", topic, "--format", "value=%v")
		return harness.Check(code == 0 && !strings.Contains(out, "value=canary"), "%s", out)
	})
}

// While a node is missing after a restore, a nearly full disk expires records by the retention that its agent had
// confirmed, and not by the backup's.
func TestNearlyFullDiskUsesTheLastConfirmedRetention(t *testing.T) {
	t.Parallel()
	disk := mounts.NewSmall(t, 512<<20)
	e := startWithMarksOn(t, disk.Dir)
	e.pause()
	agent := e.cluster.Agents[0]
	e.does("topic", "create", "kept", "--partitions", "1", "--retention", "1s")
	e.create("expiring", 1)
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2"))
	e.does("cluster", "settings", "set", "high_disk_percent=50")
	e.does("topic", "update", "expiring", "--retention", "1s", "--yes")
	file := e.snapshot()
	e.does("topic", "update", "kept", "--retention", "1h")
	e.does("topic", "create", "later", "--partitions", "2")
	e.confirmed("later")
	missing := e.cluster.Process("agent-2")
	e.must(missing.Kill())
	e.disaster(file)
	e.confirmed("kept", "expiring")
	e.finding("retention is suspended")
	e.numbered("kept", agent, 0, 10)
	e.numbered("expiring", agent, 0, 10)

	ballast := filepath.Join(disk.Dir, "ballast")
	e.must(os.WriteFile(ballast, make([]byte, 280<<20), 0o600))
	unconfirmed := e.problem("retention_unconfirmed", "start node agent-2")
	e.until("the confirmed retention applies", func() error {
		out, code := e.cli("topic", "peek", "expiring")
		return harness.Check(code == 0 && !strings.Contains(out, "numbered"), "%s", out)
	})
	e.hasNumbered("kept", 10)
	unconfirmed.run().resolved()
	if !missing.Running() {
		t.Error("the remedy did not start the missing node")
	}
}

// The backup is older than a topic and its deletion. The node has seen the deletion, but nothing records it any more.
func TestDataWithoutATombstoneIsKeptUntilDiscarded(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	agent := e.cluster.Agents[0]
	e.does("cluster", "settings", "set", "reclaim_after=0s")
	file := e.snapshot()
	e.does("cluster", "settings", "set", "reclaim_after=1h")
	e.create("orders", 1)
	e.numbered("orders", agent, 0, 10)
	e.does("topic", "delete", "orders")
	e.says("its topic was deleted", "cluster", "partition", "copies")
	e.must(agent.Stop(time.Minute))
	e.disaster(file)
	e.starts(agent)

	orphaned := e.problem("orphaned", "of orders/0")
	e.wants(0, "no deletion is recorded", "cluster", "partition", "copies")
	if !e.storesNumbered(agent) {
		t.Fatal("the data was deleted")
	}
	e.follow(orphaned.next() + " --yes")
	orphaned.resolved()
	e.until("the data is deleted", func() error { return harness.Check(!e.storesNumbered(agent), "it is not") })
	e.awaitOK()
}

// A tombstone works across a restore, for a node that missed the deletion and for the records in its queue.
func TestTombstoneSurvivesARestore(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.does("cluster", "settings", "set", "reclaim_after=0s")
	e.create("orders", 1)
	owner, other := e.ownerAndOther("orders")
	e.numbered("orders", owner, 0, 10)
	e.must(owner.Kill())
	e.numbered("orders", other, 10, 20)
	e.must(other.Kill())
	e.does("topic", "delete", "orders")
	e.disaster(e.snapshot())

	// Until the owner has reported, it might know that the topic outlived the tombstone.
	e.starts(other)
	queued := e.problem("orphaned", "the ingress queue")
	e.follow(queued.next() + " --yes")
	queued.resolved()
	e.until("the queue is dropped", func() error {
		return harness.Check(e.members()[other.Name].GetIngressRecords() == 0, "it is not")
	})
	e.starts(owner)
	e.until("the data is deleted", func() error { return harness.Check(!e.storesNumbered(owner), "it is not") })
	e.awaitOK()
}

// A recovered topic had a partition on a node that is lost and that the backup does not know.
func TestRecoveredPartitionWithoutACopyCanBeRepaired(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.pause()
	file := e.snapshot()
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2"))
	e.create("orders", 2)
	e.confirmed("orders")
	e.must(e.cluster.Process("agent-2").Kill())
	e.disaster(file)

	e.problem("unconfirmed", "no node has reported a copy").run().resolved()
	missing := e.problem("open_failed", "has no copy")
	e.follow(missing.next() + " --accept-loss")
	missing.resolved()
	e.confirmed("orders")
	e.awaitOK()
}
