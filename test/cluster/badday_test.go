package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// TestForgetAndAdopt loses a node's disk. forget refuses a live node and needs --accept-loss. It then recreates the
// partitions, and a previous owner's copy is adopted into the topic. When the disk reappears, its stale copies are not
// served, but their records are adopted too, so that nothing is lost.
func TestForgetAndAdopt(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 3)
	e.set(&settings{ReclaimAfter: durationpb.New(time.Hour)})
	e.orders(3, 1<<20)
	// The move leaves a copy on its source, which is retained for an hour.
	victim := "agent-3"
	for i := range uint32(3) {
		if a := e.assignment("orders", i); a.GetOwner() != victim {
			e.move("orders", i, victim)
			break
		}
	}
	e.wants(5, "agent-9", "cluster", "members", "forget", "agent-9", "--accept-loss")
	e.wants(3, "is alive", "cluster", "members", "forget", victim, "--accept-loss")
	e.wants(5, "not a member", "cluster", "maintenance", "start", "agent-9")

	dead := e.cluster.Process(victim)
	e.must(dead.Kill())
	disk := filepath.Join(e.cluster.Dir, victim)
	e.must(os.Rename(disk, disk+".away"))
	e.load.SetAgents(e.cluster.AgentAddresses()[:2])
	e.nodeIs(victim, planev1.NodeStatus_NODE_STATUS_DEAD)
	unchanged := e.changesNothing()
	e.wants(3, "loses 2 partitions", "cluster", "members", "forget", victim)
	e.wants(0, "nothing was changed", "cluster", "members", "forget", victim, "--dry-run")
	unchanged()
	t.Log(e.wants(0, "2 partitions recreated", "cluster", "members", "forget", victim, "--accept-loss"))
	e.confirmed("orders")
	for i := range uint32(3) {
		if a := e.assignment("orders", i); a.GetOwner() == victim {
			t.Fatalf("orders/%d is still at %s", i, victim)
		}
	}

	e.set(&settings{ReclaimAfter: durationpb.New(200 * time.Millisecond)})

	// The disk is back. It joins as a member that owns nothing.
	e.must(os.Rename(disk+".away", disk))
	e.starts(dead)
	e.load.SetAgents(e.cluster.AgentAddresses())
	for i := range uint32(3) {
		copies := dead.Partition(e.assignment("orders", i).GetPartition().GetTopicId(), i)
		if _, err := os.Stat(copies); err == nil {
			t.Log(e.wants(0, "into the topic, and deleted the copy",
				"cluster", "partition", "adopt", fmt.Sprintf("orders/%d", i), "--from", victim, "--wait"))
			if _, err := os.Stat(copies); err == nil {
				t.Errorf("%s is still there", copies)
			}
		}
	}
	e.verdict()
	e.wants(0, victim+" has no quarantined copy", "cluster", "partition", "adopt", "orders/0", "--from", victim)
}

// TestPromoteRetryAndMaintenance covers the commands that end a backoff, force a promotion and put a node into
// maintenance.
func TestPromoteRetryAndMaintenance(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 3)
	e.set(&settings{ForcePromoteAfter: durationpb.New(0)})
	topic := e.orders(3, 12<<20)
	from, to := e.way("orders", 0)
	name := "orders/0"
	e.wants(5, "no move", "cluster", "move", "retry", name)
	e.wants(5, "no move", "cluster", "move", "force-promote", name)

	// Maintenance: nothing is moved to or from the node, also after a cancelled decommission.
	started := e.wants(0, "in maintenance", "cluster", "maintenance", "start", from, "--reason", "new memory")
	e.wants(0, "new memory", "cluster", "members")
	e.wants(3, "maintenance stop", "cluster", "move", "start", name, "--to", to)
	e.wants(0, "draining "+from, "cluster", "decommission", from, "--yes")
	e.wants(0, "stays in maintenance", "cluster", "decommission", from, "--cancel")
	e.wants(3, "maintenance stop", "cluster", "move", "start", name, "--to", to)
	e.wants(0, "not in maintenance any more", e.advice(started)...)

	// Pausing and changing settings both report what changed.
	e.wants(0, "already paused", "cluster", "rebalance", "pause")
	e.wants(0, "rebalancing", "cluster", "rebalance", "status")
	e.wants(0, "max_in_flight_moves: 8 → 5", "cluster", "settings", "set", "max_in_flight_moves=5")
	e.wants(0, "copy_rate_per_node: unlimited → 64 KiB/s", "cluster", "settings", "set", "copy_rate_per_node=64KiB")

	// The source of a slow move dies before the copy is complete.
	record := e.arm(to, faults.MoveBegun, "error", topic.GetTopicId())
	e.wants(0, "moving", "cluster", "move", "start", name, "--to", to)
	e.struck(record)
	e.wants(3, "is alive", "cluster", "move", "force-promote", name)
	e.wants(0, "is retrying the move", "cluster", "move", "retry", name)
	e.until("some of it is copied", func() error {
		m, err := e.cluster.API.Moves(e.ctx, false)
		return errors.Join(err, harness.Check(len(m.GetMoves()) != 0 &&
			m.GetMoves()[0].GetProgress().GetDoneBytes() != 0, "%v", m.GetMoves()))
	})
	source := e.cluster.Process(from)
	e.must(source.Kill())
	e.without(from)
	e.nodeIs(from, planev1.NodeStatus_NODE_STATUS_DEAD)
	// forget is refused, because a destination has a copy that could be promoted.
	refusal := e.wants(3, "force-promote orders/0", "cluster", "members", "forget", from, "--accept-loss")
	e.wants(3, "--accept-loss", "cluster", "move", "force-promote", name)
	_, loss, _ := strings.Cut(e.wants(0, "lost: at least", e.advice(refusal)...), "lost: ")
	loss, _, _ = strings.Cut(loss, ":")
	e.wants(0, "lacked "+loss, "cluster", "moves", "--history")
	e.wants(0, "lacks "+loss, "cluster", "events")
	e.moved("orders", 0, to)
	unsalvaged := e.problem("not_salvaged", "restart the node")
	// The disk returns, and the records that the promoted copy lacked are salvaged.
	e.set(&settings{CopyRatePerNode: new(uint64(0))})
	unsalvaged.run().resolved()
	e.load.SetAgents(e.cluster.AgentAddresses())
	e.verdict()
}

// TestControllerMembershipCommands adds, promotes and removes a controller with the CLI. Promoting a lagging learner is
// refused.
func TestControllerMembershipCommands(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 0)
	e.wants(5, "ctl-9", "cluster", "controllers", "promote", "ctl-9")
	e.wants(0, "already a voter", "cluster", "controllers", "promote", "ctl-2")
	e.wants(2, "--store-id", "cluster", "controllers", "add", "ctl-4")
	e.wants(0, "learner", "cluster", "controllers", "add", "ctl-4", "--address", harness.FreeAddress(),
		"--store-id", "0d2f1f6e-3f0a-4f53-9c38-111111111111")
	e.wants(0, "learner", "cluster", "controllers", "list")
	e.wants(3, "entries behind", "cluster", "controllers", "promote", "ctl-4")
	e.wants(3, "learner", "cluster", "controllers", "transfer-leader", "ctl-4")
	e.wants(0, "was removed", "cluster", "controllers", "remove", "ctl-4")
	e.wants(3, "min_voters=3", "cluster", "controllers", "remove", "ctl-3")
	e.wants(0, "3 of 3 voters active, 1 more may fail", "cluster", "controllers", "list")
}
