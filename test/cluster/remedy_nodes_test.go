package cluster_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// backUp copies a daemon's data directory. The returned function restarts the daemon on that copy.
func (e *env) backUp(p *harness.Process) (rollBack func()) {
	e.Helper()
	older := p.DataDir + ".older"
	e.must(p.Kill())
	e.must(harness.CopyDir(older, p.DataDir))
	e.starts(p)
	return func() {
		e.Helper()
		e.must(p.Kill())
		e.must(os.RemoveAll(p.DataDir))
		e.must(os.Rename(older, p.DataDir))
		e.must(p.Start())
	}
}

func TestRemediesForAMisconfiguredNode(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	e.problem("no_agents", "start one").run().resolved()
	agent := e.cluster.Agents[0]
	correct := agent.Args
	agent.Args = slices.Concat(correct, []string{"--advertise", harness.FreeAddress()})
	e.restart(agent)

	unreachable := e.problem("unreachable", "check its agent.advertise")
	agent.Args = correct
	e.restart(agent)
	unreachable.resolved()
	e.must(e.cluster.WaitReady(e.ctx, agent))

	e.create("orders", 1)
	rollBack := e.backUp(agent)
	rollBack()
	// The agent records at its next check that it has renumbered the log. An earlier restart repeats the notice.
	e.problem("node_rolled_back", "its 1 partition; reattach the newer disk if it exists, or restart the agent to "+
		"clear this notice").afterHeartbeats(agent.Name, 2).run().resolved()
	e.awaitOK()
}

// afterHeartbeats waits until the leader has received n more heartbeats of a node.
func (p *problem) afterHeartbeats(node string, n int) *problem {
	p.e.Helper()
	var last time.Duration
	p.e.until("further heartbeats of "+node, func() error {
		age := p.e.members()[node].GetHeartbeatAge().AsDuration()
		if age < last {
			n--
		}
		last = age
		return harness.Check(n == 0, "%d are missing", n)
	})
	return p
}

// breakFile replaces a file with a symlink to itself, so that opening it fails even for root.
func (e *env) breakFile(path string) (fix func()) {
	e.Helper()
	dir := e.TempDir()
	saved, loop := filepath.Join(dir, "saved"), filepath.Join(dir, "loop")
	e.until(path+" exists", func() error { return os.Link(path, saved) })
	e.must(os.Symlink(path, loop))
	e.must(os.Rename(loop, path))
	return func() { e.must(os.Rename(saved, path)) }
}

func TestRemediesForDiskErrors(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	owner, segments := e.filesOf("orders")
	fixSegment := e.breakFile(segments[0])
	fixProbe := e.breakFile(filepath.Join(owner.DataDir, ".health-probe"))
	partition := e.problem("io_error", "fix the cause and restart the agent")
	disk := e.problem("disk_error", "check the device").run()
	fixProbe()
	disk.resolved()
	fixSegment()
	partition.run().resolved()
	e.wantValues(e.says("-0299", "topic", "peek", "orders"), numberedValues(0, 300))
}

// While the only owner of a topic is down, its follower stalls and another agent's queue fills up.
func TestRemediesForASilentOwner(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, "--lease-ttl", "3s", "--dead-after", "10m")
	e.create("orders", 1)
	other, err := e.cluster.AddAgent(e.ctx, "agent-2", "--ingress-bytes", "8MiB")
	e.must(err)
	e.does("topic", "create", "copy", "--follow", "orders")
	e.moved("copy", 0, other.Name)
	owner := e.cluster.Agents[0]
	e.must(owner.Kill())

	accepted := 0
	produce := func() error {
		record := &nodev1.ProduceRecord{Value: make([]byte, 900<<10)}
		req := &nodev1.ProduceRequest{Topic: "orders", Records: []*nodev1.ProduceRecord{record}}
		res, err := e.cluster.Data(other.Address).Produce(e.ctx, req)
		accepted += int(res.GetAccepted())
		return err
	}
	e.until("the queue is full", func() error {
		err := produce()
		return harness.Check(err != nil && strings.Contains(err.Error(), "ingress"), "%v", err)
	})
	silent := e.problem("owner_silent", "restart its agent")
	e.until("the other problems have the remedy of their cause", func() error {
		same := slices.DeleteFunc(e.status().GetFindings(), func(f *planev1.StatusFinding) bool {
			return f.GetNextCommand() != silent.GetNextCommand()
		})
		return harness.Check(len(same) >= 3, "only these have it: %v", same)
	})
	problems := []*problem{
		silent, e.problem("follower_stalled", ""), e.problem("ingress_full", "restore the partitions"),
	}
	e.must(e.ready(other, http.StatusServiceUnavailable, "ingress_full"))

	silent.run()
	for _, p := range problems {
		if p.next() != silent.next() {
			t.Errorf("%s suggests %q", p.GetCause(), p.next())
		}
		p.resolved()
	}
	e.must(e.cluster.WaitReady(e.ctx, other))
	e.until("producers are accepted", produce)
	e.until("the follower has every accepted record", func() error {
		out, _ := e.cli("topic", "peek", "copy", "--format", "record@%o")
		return harness.Check(strings.Count(out, "record@") >= accepted, "want %d: %s", accepted, out)
	})
}

func TestRemediesForAServiceThatDoesNotStart(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	redis := newRedis(t)
	t.Cleanup(e.cluster.KillAll) // before the server stops, or the agent would restart it
	hooks, proceed := e.withHooks(redis), filepath.Join(t.TempDir(), "proceed")
	hooks.set("before-start", "while [ -d "+hooks.dir+" -a ! -e "+proceed+" ]; do sleep 0.1; done; echo typo; exit 1")
	e.host("agent-1", "redis", redis)
	e.says("created", "topic", "create", "cache", "--store", "redis")

	slow := e.problem("opening", "is not served yet")
	e.must(os.WriteFile(proceed, nil, 0o600))
	slow.resolved()
	failed := e.problem("open_failed", "typo; fix the cause; the agent retries")
	hooks.set("before-start", "")
	failed.resolved()
	e.moved("cache", 0, "agent-1")
	e.must2(redis.call(e.ctx, "set", "key", "value"))
}
