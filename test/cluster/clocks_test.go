package cluster_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

const clockError = 30 * 24 * time.Hour

func (e *env) setClocks(by time.Duration, processes ...*harness.Process) {
	e.Helper()
	for _, p := range processes {
		e.must(harness.SetClock(e.ctx, p, by))
	}
}

// awaitRetentionPass waits until a node has enforced the retention of its logs.
func (e *env) awaitRetentionPass(node *harness.Process) {
	e.Helper()
	topic := "canary-" + node.Name
	e.does("cluster", "members", "label", node.Name, "name="+node.Name)
	e.does("topic", "create", topic, "--partitions", "1", "--retention", "1s", "--require", "name="+node.Name)
	e.expires(topic, node)
}

func TestI9TheLeadersHostCannotConfirmItsOwnClock(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	e.pause()
	leader := e.cluster.Controllers[0]
	beside, err := e.cluster.AddAgent(e.ctx, "beside", "--voter", leader.Name)
	e.must(err)
	e.does("topic", "create", "orders", "--partitions", "1", "--retention", "7d")
	e.confirmed("orders")
	e.numbered("orders", beside, 0, 10)
	e.must2(e.cluster.AddAgent(e.ctx, "second"))

	e.setClocks(clockError, leader, beside)
	tie := e.problem("clock_skew", "correct the clock of node beside if it is wrong")
	e.mentions(tie.GetText(), "on node second")
	e.does("topic", "update", "orders", "--retention", "8d")

	third, err := e.cluster.AddAgent(e.ctx, "third")
	e.must(err)
	outvoted := e.problem("clock_skew", "the clock of node beside is 720h0m0s ahead")
	for _, f := range e.status().GetFindings() {
		if f.GetCause() == "clock_skew" && f.GetNode() != beside.Name {
			t.Errorf("status blames another host: %s", f.GetText())
		}
	}
	e.does("topic", "update", "orders", "--retention", "9d")
	e.awaitRetentionPass(third)
	e.hasNumbered("orders", 10)

	e.setClocks(0, leader, beside)
	for _, p := range []*problem{tie, outvoted} {
		e.mentions(p.next(), "timedatectl set-ntp true")
		p.resolved()
	}
	e.expires("orders", beside)
}

func TestI9WrongClocksDoNotWinWhileAHostIsDown(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1)
	e.pause()
	e.does("topic", "create", "orders", "--partitions", "1", "--retention", "7d")
	e.confirmed("orders")
	owner := e.cluster.Agents[0]
	e.numbered("orders", owner, 0, 10)
	wrong, err := e.cluster.AddAgent(e.ctx, "wrong")
	e.must(err)
	rebooted, err := e.cluster.AddAgent(e.ctx, "rebooted")
	e.must(err)

	e.setClocks(clockError, owner, wrong)
	e.finding("no clock has a majority")
	e.must(rebooted.Kill())
	e.finding("the clock of node " + owner.Name + " is 720h0m0s ahead of the last agreed time")
	for _, f := range e.status().GetFindings() {
		if f.GetCause() == "clock_skew" && f.GetNode() == "" {
			t.Errorf("status blames the controller: %s", f.GetText())
		}
	}
	e.does("topic", "update", "orders", "--retention", "8d") // makes the owner enforce the retention

	e.setClocks(0, owner, wrong)
	e.awaitRetentionPass(owner)
	e.hasNumbered("orders", 10)
}

func TestI9RecordsFromAClockThatIsBehindDoNotExpireEarly(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.pause()
	e.does("topic", "create", "orders", "--partitions", "1", "--retention", "7d")
	e.confirmed("orders")
	owner, other := e.ownerAndOther("orders")
	e.setClocks(-clockError, other)
	e.finding("behind the leader's")
	e.numbered("orders", other, 0, 10)
	e.hasNumbered("orders", 10)
	e.awaitRetentionPass(owner)
	e.hasNumbered("orders", 10)
}

func TestI9ANearlyFullDiskExpiresByTheEarlierClock(t *testing.T) {
	t.Parallel()
	disk := mounts.NewSmall(t, 512<<20)
	e := startOn(t, disk.Dir)
	e.pause()
	agent := e.cluster.Agents[0]
	for _, topic := range []string{"kept", "expiring"} {
		e.does("topic", "create", topic, "--partitions", "1", "--retention", "7d")
		e.confirmed(topic)
		e.numbered(topic, agent, 0, 10)
	}
	e.setClocks(clockError, agent)
	e.does("cluster", "settings", "set", "high_disk_percent=50")
	e.must(os.WriteFile(filepath.Join(disk.Dir, "ballast"), make([]byte, 280<<20), 0o600))
	e.finding("disk is nearly full, so it expires")
	e.does("topic", "update", "expiring", "--retention", "1s", "--yes")
	e.until("the old records expire", func() error {
		out, code := e.cli("topic", "peek", "expiring")
		return harness.Check(code == 0 && !strings.Contains(out, "numbered"), "%s", out)
	})
	e.hasNumbered("kept", 10)
}
