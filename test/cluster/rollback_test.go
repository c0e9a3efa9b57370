package cluster_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// exitsWith waits until a daemon has stopped with a message that matches pattern, and returns the match.
func (e *env) exitsWith(p *harness.Process, pattern string) string {
	e.Helper()
	e.until(p.Name+" exits", func() error { return harness.Check(!p.Running(), "it is running") })
	match := regexp.MustCompile(pattern).FindString(p.LogTail(1000))
	if match == "" {
		e.Fatalf("%s exited without %q", p.Name, pattern)
	}
	return match
}

// restoreOnto replaces the stopped controllers with a cluster restored from a backup.
func (e *env) restoreOnto(backend, backup string, args ...string) {
	e.Helper()
	for _, p := range e.cluster.Controllers {
		e.must(os.Rename(p.DataDir, p.DataDir+".old"))
		p.Args = append(p.Args, args...)
	}
	first := e.cluster.Controllers[0]
	e.does("cluster", "snapshot", "restore", backup, "--backend", backend,
		"--data-dir", first.DataDir, "--name", first.Name, "--advertise", first.Address)
	e.starts(e.cluster.Controllers...)
}

// advanceTo changes a setting until the state has a revision. The next topic gets the following number as its id.
func (e *env) advanceTo(revision uint64) {
	e.Helper()
	for {
		current, _, err := harness.OneState(e.ctx, e.cluster.Controllers)
		e.must(err)
		if current >= revision {
			return
		}
		e.set(&settings{MaxPasses: new(uint32(current))})
	}
}

// TestRecoveryFromEtcdRollback follows the error message and docs/etcd.md. No record, topic or grant is lost.
func TestRecoveryFromEtcdRollback(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	binary, err := harness.BuildEtcd()
	if err != nil {
		t.Fatal(err)
	}
	on, err := harness.StartEtcd(t.Context(), binary, t.TempDir(), 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = on.Stop() })
	e := startWith(t, 2, 2, func(o *harness.Options) {
		o.Etcd = on.Endpoints
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
	})
	e.must(on.Backup(e.ctx))
	e.orders(3, 1<<20)
	e.does("cluster", "access", "grant", "monitoring", "--role", "viewer")
	_, _, err = harness.OneState(e.ctx, e.cluster.Controllers)
	e.must(err)
	backup := filepath.Join(t.TempDir(), "plane.snap")
	e.wants(3, "in use", "cluster", "snapshot", "save", backup, "--data-dir", e.cluster.Controllers[0].DataDir)
	e.wants(2, "not the data directory", "cluster", "snapshot", "save", backup, "--data-dir", t.TempDir())

	e.must(on.RollBack(e.ctx))
	for _, p := range e.cluster.Controllers {
		advice := e.exitsWith(p, `cluster snapshot save plane.snap --data-dir [^"\\]+`)
		e.does(strings.Fields(strings.Replace(advice, "plane.snap", backup, 1))...)
	}
	e.restoreOnto("etcd", backup, "--etcd-prefix", "/restored")
	e.confirmed("orders")
	e.says("monitoring", "cluster", "access", "list")
	_, to := e.way("orders", 0)
	e.move("orders", 0, to)
	e.verdict()
}

// TestReusedTopicIDStopsTheAgent: while the agent is down, a rolled-back controller gives a live topic's id to a new
// topic. The agent must neither serve its records under the new name nor delete them.
func TestReusedTopicIDStopsTheAgent(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, "--dead-after", "10m")
	controller, agent := e.cluster.Controllers[0], e.cluster.Agents[0]
	backup, older := filepath.Join(t.TempDir(), "plane.snap"), filepath.Join(t.TempDir(), "older")
	e.must(controller.Stop(time.Minute))
	e.does("cluster", "snapshot", "save", backup, "--data-dir", controller.DataDir)
	e.must(os.CopyFS(older, os.DirFS(controller.DataDir)))
	e.starts(controller)
	const forkRevision = 30
	e.advanceTo(forkRevision)
	orders := e.create("orders", 1)
	e.fill("orders", 1<<20)
	e.must(agent.Stop(time.Minute))

	e.must(controller.Kill())
	e.must(os.RemoveAll(controller.DataDir))
	e.must(os.Rename(older, controller.DataDir))
	e.starts(controller)
	newcomer, err := e.cluster.AddAgent(e.ctx, "agent-2")
	e.must(err)
	e.advanceTo(forkRevision)
	scratch, err := e.cluster.API.CreateTopic(e.ctx, "scratch", 1)
	e.must(err)
	if scratch.GetTopicId() != orders.GetTopicId() {
		t.Fatalf("scratch has id %d, want the id of orders, %d", scratch.GetTopicId(), orders.GetTopicId())
	}
	e.must(agent.Start())
	e.exitsWith(agent, "belongs to topic orders")
	if err := agent.Err(); err == nil || !strings.Contains(err.Error(), "exit status 3") {
		t.Errorf("the agent exited with %v, want the code that prevents a restart", err)
	}
	e.does("topic", "delete", "scratch", "--yes")
	e.must(agent.Start())
	e.exitsWith(agent, "belongs to topic orders")

	e.must(newcomer.Kill())
	e.must(controller.Kill())
	e.restoreOnto("raft", backup)
	// The first watcher has seen both histories, which this test forked on purpose.
	e.owners = e.cluster.WatchOwners(e.clients, e.cluster.ControllerAddresses())
	e.starts(agent)
	e.confirmed("orders")
	e.until("the agent routes the recovered topic", func() error {
		out, code := e.cli("topic", "peek", "orders", "--agent", agent.Address, "--max", "1", "--format", "%o")
		return harness.Check(code == 0, "%s", out)
	})
	e.traffic("orders")
	e.verdict()
}
