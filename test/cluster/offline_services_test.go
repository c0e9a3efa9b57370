package cluster_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// local runs a "store local" command on a node's host, and returns its output and exit code.
func (e *env) local(node string, args ...string) (string, int) {
	args = append([]string{"store", "local", "--data-dir", e.cluster.Process(node).DataDir}, args...)
	cmd := exec.CommandContext(e.ctx, binaries.release, args...)
	out, _ := cmd.CombinedOutput() // the exit code shows a failure
	return string(out), cmd.ProcessState.ExitCode()
}

// listsLocally waits until "store local list" prints a text, and returns its output.
func (e *env) listsLocally(node, want string) (out string) {
	e.Helper()
	e.until(node+" lists "+want, func() error {
		out, _ = e.local(node, "list")
		return harness.Check(strings.Contains(out, want), "%s", out)
	})
	return out
}

// crashServers ends a host's servers as a power cut does.
func (e *env) crashServers(host *stores.Builtin) {
	e.Helper()
	servers, err := host.Servers()
	e.must(err)
	signal := syscall.SIGKILL
	if host.Kind == "postgresql" {
		signal = syscall.SIGQUIT // so that its child processes exit too
	}
	for _, server := range servers {
		e.must(errors.Join(server.Signal(signal), server.Wait(e.ctx)))
	}
}

func (e *env) runsNoServer(host *stores.Builtin) {
	e.Helper()
	if servers, err := host.Servers(); err != nil || len(servers) > 0 {
		e.Fatalf("running: %v, %v", servers, err)
	}
}

// adoptWithNote adopts a server on node-1, and returns its directory.
func (e *env) adoptWithNote(host *stores.Builtin) string {
	e.Helper()
	dir := e.existing(host, "db/0")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", dir)
	e.moved("db", 0, "node-1")
	e.setNote(host, "acknowledged")
	return dir
}

func TestServiceOutlivesItsControllers(t *testing.T) {
	t.Parallel()
	e, a, _ := databases(t, "postgresql", "db")
	dir := e.adoptWithNote(a)
	controller, agent := e.cluster.Controllers[0], e.cluster.Process("node-1")
	e.does("cluster", "move", "start", "db/0", "--to", "node-2", "--cutover", "manual", "--wait")
	e.must(controller.Kill())
	if out, _ := e.cli("cluster", "status", "--timeout", "1s"); !strings.Contains(out, "store local list") {
		t.Errorf("status does not say how to see the services: %s", out)
	}

	e.crashServers(a)
	e.awaitServing(a)
	e.must(agent.Kill())
	e.crashServers(a)
	e.must(agent.Start())
	e.awaitServing(a)
	if got := e.note(a, "db/0"); got != "acknowledged" {
		t.Errorf("after a crash and a reboot, the note is %q", got)
	}
	e.mentions(e.listsLocally("node-1", "running"), "db/0", dir, a.Address("db/0"), "no controller answers")

	if out, code := e.local("node-1", "release", "other"); code != 5 || !strings.Contains(out, "store local list") {
		t.Errorf("exit code %d for an unknown service: %s", code, out)
	}
	for range 2 {
		if out, code := e.local("node-1", "release", "db"); code != 0 || !strings.Contains(out, dir) {
			t.Fatalf("exit code %d: %s", code, out)
		}
	}
	e.restart(agent)
	e.listsLocally("node-1", "released")
	e.starts(controller)
	taken := e.problem("released", "taken back")
	e.cli("cluster", "move", "cutover", "db/0") // the move may already be blocked
	e.says("was released from its agent", "cluster", "moves", "-o", "wide")
	e.wants(3, "neither moves nor deletes it", "cluster", "move", "start", "db/0", "--to", "node-2")
	e.describes("db", a.Address("db/0"))
	taken.run().resolved()
	if got := e.note(a, "db/0"); got != "acknowledged" {
		t.Errorf("after the release, the note is %q", got)
	}
}

func TestOfflineStartCanBeDisabled(t *testing.T) {
	t.Parallel()
	e, a, _ := databases(t, "redis", "db")
	e.does("cluster", "settings", "set", "offline_start_disabled=true")
	dir := e.adoptWithNote(a)
	controller, agent := e.cluster.Controllers[0], e.cluster.Process("node-1")
	e.must(errors.Join(controller.Kill(), agent.Kill()))
	e.crashServers(a)
	e.must(agent.Start())
	e.mentions(e.listsLocally("node-1", "starts no service"), "down", "once a controller answers")
	e.until("the agent has waited longer than it would for a start", func() error {
		waits := strings.Count(agent.LogTail(1<<20), "cannot get the cluster state")
		return harness.Check(waits >= 3, "it has complained %d times", waits)
	})
	e.runsNoServer(a)

	// A stopped service can be taken back, and is then neither started nor deleted.
	if out, code := e.local("node-1", "release", "db/0"); code != 0 || !strings.Contains(out, "start it yourself") {
		t.Fatalf("exit code %d: %s", code, out)
	}
	e.starts(controller)
	e.finding("released")
	e.wants(3, "neither moves nor deletes it", "topic", "delete", "db", "--yes")
	e.listsLocally("node-1", "it is not running")
	e.does("store", "release", "db")
	e.listsLocally("node-1", "has no services")
	e.runsNoServer(a)
	e.must2(os.Stat(filepath.Join(dir, "appendonlydir")))
}

// replaceOwner powers node-1 off, and replaces its Redis with an empty one on node-2.
func (e *env) replaceOwner(a, b *stores.Builtin) (dir string) {
	e.Helper()
	dir = e.adoptWithNote(a)
	e.must(e.cluster.Process("node-1").Kill())
	e.crashServers(a)
	e.nodeIs("node-1", planev1.NodeStatus_NODE_STATUS_DEAD)
	e.mentions(e.does("store", "replace", "db/0", "--node", "node-2", "--fresh", "--yes"),
		"keep the host of node-1 off, or its agent disabled")
	e.setNote(b, "replacement")
	return dir
}

func TestI1ReplacedServiceStopsOnceItsHostIsHeard(t *testing.T) {
	t.Parallel()
	e, a, b := databases(t, "redis", "db")
	dir := e.replaceOwner(a, b)
	controller, old, owner := e.cluster.Controllers[0], e.cluster.Process("node-1"), e.cluster.Process("node-2")
	e.does("store", "release", "db") // no route names the new owner any more
	e.must(errors.Join(owner.Stop(time.Minute), controller.Kill(), old.Start()))
	e.setNote(a, "written while cut off")

	e.must(owner.Start())
	e.listsLocally("node-1", "node node-2 has become its owner")
	e.until("the old copy is fenced", func() error { _, err := os.Stat(dir + ".away"); return err })
	e.runsNoServer(a)
	if out, code := e.local("node-1", "release", "db"); code != 3 || !strings.Contains(out, dir+".away") {
		t.Errorf("exit code %d for a replaced service: %s", code, out)
	}

	e.starts(controller)
	e.finding("diverged")
	e.runsNoServer(a)
	e.mentions(e.onHost("cat "+dir+".away/appendonlydir/*.aof"), "written while cut off")
	if got := e.note(b, "db/0"); got != "replacement" {
		t.Errorf("the owner's note is %q", got)
	}
}

func TestI1TakenBackServiceIsReportedAfterItsReplacement(t *testing.T) {
	t.Parallel()
	e, a, _ := databases(t, "redis", "db")
	e.adoptWithNote(a)
	if out, code := e.local("node-1", "release", "db"); code != 0 {
		t.Fatalf("exit code %d: %s", code, out)
	}
	old := e.cluster.Process("node-1")
	e.must(old.Kill())
	e.nodeIs("node-1", planev1.NodeStatus_NODE_STATUS_DEAD)
	e.does("store", "replace", "db/0", "--node", "node-2", "--fresh", "--yes")
	e.starts(old)
	e.finding("its service may still accept writes")
	e.does("cluster", "partition", "discard", "db/0", "--from", "node-1", "--yes")
	e.listsLocally("node-1", "has no services")
	if got := e.note(a, "db/0"); got != "acknowledged" {
		t.Errorf("the service that was taken back has the note %q", got)
	}
}

// The only witness is a controller that has no quorum, and that no longer knows the returning node.
func TestI1ReplacedServiceDoesNotStartIfAControllerKnows(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 3, 0)
	e.pause()
	a, b := e.database("node-1", "redis", "db"), e.database("node-2", "redis", "db")
	e.replaceOwner(a, b)
	e.does("cluster", "members", "forget", "node-1", "--accept-loss")
	old := e.cluster.Process("node-1")
	e.must(errors.Join(e.cluster.Controllers[0].Kill(), e.cluster.Controllers[1].Kill(),
		e.cluster.Process("node-2").Kill(), old.Start()))
	e.listsLocally("node-1", "node node-2 has become its owner")
	e.runsNoServer(a)
	if log := old.LogTail(1 << 20); strings.Contains(log, "served without a controller's confirmation") {
		t.Errorf("the old service was started:\n%s", log)
	}
}
