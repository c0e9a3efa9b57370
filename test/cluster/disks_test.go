package cluster_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// The disks of the leader and of an agent fill up. Both keep running and report it, leadership moves, and another agent
// accepts the records. A restart on the full disk waits. Everything recovers automatically once space is freed.
func TestFullDisks(t *testing.T) {
	t.Parallel()
	small := map[string]*mounts.Small{"ctl-1": mounts.NewSmall(t, 100<<20), "agent-1": mounts.NewSmall(t, 100<<20)}
	e := startWith(t, 3, 2, func(o *harness.Options) {
		keepDiskMarks(t, o)
		o.AgentArgs = append([]string{"--min-disk-free", "1MiB"}, o.AgentArgs...)
		o.Place = func(name string) (p harness.Placement, err error) {
			if s := small[name]; s != nil {
				p.DataDir = filepath.Join(s.Dir, name)
			}
			return p, nil
		}
	})
	e.orders(4, 0)
	ctl, agent := e.cluster.Controllers[0], e.cluster.Agents[0]
	e.does("cluster", "controllers", "transfer-leader", "ctl-1")
	for _, s := range small {
		s.Fill()
	}
	full := func(what string, p *harness.Process) {
		e.until(what, func() error {
			if !p.Running() {
				return harness.Fatal(fmt.Errorf("it has ended: %v", p.Err()))
			}
			return e.ready(p, http.StatusServiceUnavailable, "is full")
		})
	}
	full("the controller says that its disk is full", ctl)
	full("the agent says that its disk is full", agent)
	e.until("another controller leads and names the one without room", func() error {
		st := e.status()
		return harness.Check(st.GetLeader() != "ctl-1" && strings.Contains(strings.Join(st.GetReasons(), "\n"),
			"controller ctl-1: the disk of"), "%v", st)
	})
	for _, p := range []*harness.Process{ctl, agent} {
		e.must(p.Kill())
		small[p.Name].Fill()
		e.must(p.Start())
		full(p.Name+" waits for room", p)
	}
	for _, s := range small {
		s.Free()
	}
	for _, p := range []*harness.Process{ctl, agent} {
		e.until(p.Name+" recovers", func() error { return e.ready(p, http.StatusOK, "ready") })
	}
	e.verdict()
}

// TestUnservedPartitionIsNamed damages a file of one partition. The agent still serves the other, and status names the
// partition, the owner and the file. Restoring the file recovers every record.
func TestUnservedPartitionIsNamed(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1)
	e.topic("orders", 2)
	e.fill("orders", 1<<20)
	agent := e.cluster.Process("agent-1")
	e.must(agent.Stop(10 * time.Second))
	state := filepath.Join(agent.Partition(e.assignment("orders", 1).GetPartition().GetTopicId(), 1), "state")
	whole, err := os.ReadFile(state)
	e.must(err)
	e.must(os.WriteFile(state, make([]byte, len(whole)), 0o600))
	e.must(agent.Start())
	e.statusDetails("state file is damaged")
	e.statusDetails("partition orders/1 is ")
	e.statusDetails("its owner agent-1 reports ")
	if out, _ := e.cli("cluster", "status", "-o", "wide"); strings.Contains(out, "orders/0") {
		t.Errorf("the other partition is served, but the status says %s", out)
	}
	e.must(agent.Stop(10 * time.Second))
	e.must(os.WriteFile(state, whole, 0o600))
	e.starts(agent)
	e.traffic("orders")
	e.verdict()
}

// TestLostDiskComesBackFromItsFollower loses a node with its disk. Status and describe name the following topic that
// still has the records, and one command restores all acknowledged records from it.
func TestLostDiskComesBackFromItsFollower(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 3, patient...)
	e.says("created", "topic", "create", "orders", "--partitions", "6")
	e.says("created orders-copy with 6 partitions", "topic", "create", "orders-copy", "--follow", "orders")
	e.must(e.cluster.API.AwaitOpen(e.ctx, "orders-copy"))
	for i := range 40 {
		e.load.Produce(e.ctx, harness.Producer{Topic: "orders", Batch: 50, Size: 200, Records: 500, Start: i, Keys: 97})
	}
	e.load.WaitProducers()
	e.says("is 0 records behind", "topic", "describe", "orders")

	lost := e.cluster.Agents[0]
	e.must(lost.Kill())
	e.must(os.RemoveAll(lost.DataDir))
	e.load.SetAgents(e.cluster.AgentAddresses()[1:])
	dead := e.problem("owner_dead", "review what would be lost")
	dead.next() // the agent cannot be restarted without its disk
	review := e.says("naradctl-plane topic fill orders --from orders-copy", e.advice(dead.GetText())...)
	forget, _, _ := strings.Cut(review, "dry run:")
	e.says("is forgotten", e.advice(forget)...)
	dead.resolved()
	e.statusDetails("topic fill orders --from orders-copy")
	ahead := e.problem("follower_ahead", "that topic orders-copy still has")
	e.says("would be restored", "topic", "fill", "orders", "--from", "orders-copy", "--dry-run")
	e.says(" restored from orders-copy\n", append(e.advice(ahead.next()), "--wait")...)
	ahead.resolved()
	e.load.Consume(e.clients, "orders", "readers", 0)
	e.verdict()
	e.wants(2, "", "topic", "fill", "orders-copy", "--from", "orders") // the direction is reversed
}
