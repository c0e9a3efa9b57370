package cluster_test

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// The backup is of the same incarnation, and the restarted controller has lost the reported high watermarks.
func TestRollbackIsDetectedAfterALeaderChange(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1)
	e.create("orders", 1)
	controller, agent := e.cluster.Controllers[0], e.cluster.Agents[0]
	e.numbered("orders", agent, 0, 10)
	older := agent.DataDir + ".older"
	e.must(agent.Signal(syscall.SIGSTOP))
	e.must(harness.CopyDir(older, agent.DataDir))
	e.must(agent.Signal(syscall.SIGCONT))
	e.must(e.cluster.WaitReady(e.ctx, agent))
	size := func() uint64 { return e.members()[agent.Name].GetBytes() }
	for from := 10; from < 40; from += 10 { // the first report may have been measured before the backup
		before := size()
		e.numbered("orders", agent, from, from+10)
		e.until("the records are reported", func() error { return harness.Check(size() > before, "they are not") })
	}
	e.must(agent.Kill())
	e.nodeIs(agent.Name, planev1.NodeStatus_NODE_STATUS_DEAD)
	e.restart(controller)
	e.must(os.RemoveAll(agent.DataDir))
	e.must(os.Rename(older, agent.DataDir))
	e.starts(agent)

	rolledBack := e.problem("node_rolled_back", "older copy of its data directory")
	e.numbered("orders", agent, 40, 41)
	e.until("no offset is reused", func() error {
		out, _ := e.cli("topic", "peek", "orders", "--format", "%o")
		offsets := strings.Fields(out)
		return harness.Check(len(offsets) == 11 && !slices.Contains(offsets, "10"), "%s", out)
	})
	rolledBack.run().resolved()
	e.awaitOK()
}

func TestI9AWrongClockExpiresNoRecords(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.pause()
	e.does("topic", "create", "orders", "--partitions", "1", "--retention", "7d")
	e.confirmed("orders")
	source, destination := e.ownerAndOther("orders")
	e.numbered("orders", source, 0, 10)
	e.must(harness.SetClock(e.ctx, destination, 30*24*time.Hour))
	skew := e.problem("clock_skew", "ahead of the leader's")
	e.move("orders", 0, destination.Name)

	// Both nodes enforce a changed retention after the same delay, and the canary's changes come later.
	e.does("topic", "update", "orders", "--retention", "8d")
	e.does("cluster", "members", "label", source.Name, "clock=right")
	e.does("topic", "create", "canary", "--partitions", "1", "--retention", "1s", "--require", "clock=right")
	e.expires("canary", source)
	e.hasNumbered("orders", 10)

	e.mentions(skew.next(), "timedatectl set-ntp true")
	e.must(harness.SetClock(e.ctx, destination, 0))
	skew.resolved()
	e.hasNumbered("orders", 10)
	e.expires("orders", destination)
}
