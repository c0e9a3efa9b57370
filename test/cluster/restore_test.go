package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// loseControllers kills all controllers and removes their directories.
func (e *env) loseControllers() {
	e.Helper()
	for _, p := range e.cluster.Controllers {
		e.must(p.Kill())
		e.must(os.RemoveAll(filepath.Join(e.cluster.Dir, p.Name)))
	}
}

// restore creates a new cluster's first controller from a backup, and joins the others to it.
func (e *env) restore(file string) {
	e.Helper()
	first := e.cluster.Controllers[0]
	dir := filepath.Join(e.cluster.Dir, first.Name)
	e.does("cluster", "snapshot", "restore", file, "--data-dir", dir, "--name", first.Name,
		"--advertise", first.Address)
	e.starts(first)
	e.joins(first, e.cluster.Controllers[1:]...)
}

// joins restarts other controllers with --join set to the first one.
func (e *env) joins(first *harness.Process, others ...*harness.Process) {
	e.Helper()
	for _, p := range others {
		for i, arg := range p.Args {
			if arg == "--peers" || arg == "--join" {
				p.Args[i], p.Args[i+1] = "--join", first.Address
			}
		}
		e.starts(p)
	}
}

// TestRestoreAfterTheLossOfAllControllers takes a backup under load. Then partitions move, one move stalls, and a topic
// and a node are added. All controllers are lost with their disks and restored from the outdated backup. The agents
// must rejoin automatically, with no lost record and no ownership reverted.
func TestRestoreAfterTheLossOfAllControllers(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 3, patient...)
	e.orders(6, 2<<20)
	file := filepath.Join(t.TempDir(), "plane.snap")
	e.does("cluster", "snapshot", "save", file)
	e.wants(0, "revision", "cluster", "snapshot", "show", file)
	old := e.status()

	// Completed moves, a node and a topic that the backup lacks.
	first, next := e.way("orders", 0)
	e.move("orders", 0, next)
	e.must2(e.cluster.AddAgent(e.ctx, "agent-4"))
	given := e.assignment("orders", 1).GetOwner()
	e.move("orders", 1, "agent-4")
	later := e.create("later", 3)
	e.fill("later", 1<<20)
	// A move that is stalled at its destination.
	stuck := e.assignment("orders", 2)
	to := e.another(stuck.GetOwner())
	record := e.arm(to, faults.MoveBegun, "block", stuck.GetPartition().GetTopicId())
	e.begin("orders", 2, to)
	e.struck(record)

	e.loseControllers()
	// The previous owner of agent-4's partition restarts while no controller is up. The backup does not know agent-4.
	e.restart(e.cluster.Process(given))
	if to != given {
		e.must(harness.DisarmFaults(e.ctx, e.cluster.Process(to))) // a restart has already disarmed it
	}
	e.restore(file)
	e.confirmed("orders", "later")

	now := e.status()
	if now.GetClusterId() == old.GetClusterId() || now.GetRevision() <= old.GetRevision()+1_000_000 {
		t.Errorf("cluster %s at revision %d goes on as %s at %d: want another id, and revisions far above",
			old.GetClusterId(), old.GetRevision(), now.GetClusterId(), now.GetRevision())
	}
	for index, want := range []string{next, "agent-4", stuck.GetOwner()} {
		if a := e.assignment("orders", uint32(index)); a.GetOwner() != want {
			t.Errorf("orders/%d is owned by %s, want %s: that is who has its records", index, a.GetOwner(), want)
		}
	}
	if topics, err := e.cluster.API.Assignments(e.ctx, "later"); err != nil ||
		topics[0].GetPartition().GetTopicId() != later.GetTopicId() {
		t.Errorf("the topic made after the backup: %v, %v", topics, err)
	}
	// The cluster works again: all controllers vote and partitions move.
	e.must(e.cluster.API.AwaitVoters(e.ctx, 3))
	e.move("orders", 0, first)
	e.load.SetAgents(e.cluster.AgentAddresses())
	e.load.Consume(e.clients, "later", "test", 0)
	e.verdict()
}

// TestTopicIsRecoveredUnderAnotherName restores a backup that predates a topic whose only node is down, and reuses
// the topic's name. When the node returns, its records are recovered under another name.
func TestTopicIsRecoveredUnderAnotherName(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	file := filepath.Join(t.TempDir(), "plane.snap")
	e.does("cluster", "snapshot", "save", file)
	e.topic("orders", 1)
	e.fill("orders", 100<<10)
	away := e.cluster.Process(e.assignment("orders", 0).GetOwner())
	e.must(away.Kill())
	e.loseControllers()
	e.restore(file)
	e.says("created", "topic", "create", "orders", "--partitions", "1")
	e.confirmed("orders")
	e.must(away.Start())
	e.until("the old one is back", func() error {
		_, err := e.cluster.API.Assignments(e.ctx, "orders-recovered")
		return err
	})
	e.confirmed("orders-recovered")
	if a := e.assignment("orders-recovered", 0); a.GetOwner() != away.Name {
		t.Errorf("it is at %s, its records are at %s", a.GetOwner(), away.Name)
	}
	if out := e.does("consume", "orders-recovered", "--max", "10", "--group", "test"); strings.Count(out, "\n") != 10 {
		t.Errorf("ten of its records:\n%s", out)
	}
	e.wants(0, "made after the backup", "cluster", "events")
}

// TestRestoreRefusals checks that an invalid or damaged backup, a non-empty directory and the old controllers are
// refused without side effects.
func TestRestoreRefusals(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1)
	e.topic("orders", 2)
	dir := t.TempDir()
	file := filepath.Join(dir, "plane.snap")
	e.does("cluster", "snapshot", "save", file)
	whole, err := os.ReadFile(file)
	e.must(err)
	target := filepath.Join(dir, "ctl")
	refused := func(what string, content []byte, want string) {
		t.Helper()
		bad := filepath.Join(dir, "bad.snap")
		e.must(os.WriteFile(bad, content, 0o600))
		out, code := e.cli("cluster", "snapshot", "restore", bad, "--data-dir", target, "--name", "ctl-1",
			"--advertise", "127.0.0.1:1")
		if code == 0 || !strings.Contains(out, want) {
			t.Errorf("%s: exit code %d, want a refusal that says %q\n%s", what, code, want, out)
		}
		if _, err := os.Stat(target); err == nil {
			t.Errorf("%s: %s was made", what, target)
		}
	}
	refused("no backup", []byte("hello, this is some other file"), "not a controller backup")
	refused("cut off", whole[:len(whole)-9], "backup")
	flipped := slices.Clone(whole)
	flipped[len(flipped)/2] ^= 1
	refused("one bit", flipped, "checksum")
	refused("something behind", append(slices.Clone(whole), 0), "damaged")

	// Directories that a daemon uses or has used.
	for dir, owner := range map[string]string{"ctl-1": "controller ctl-1", "agent-1": "agent agent-1"} {
		e.wants(3, "not empty (it is the data directory of "+owner, "cluster", "snapshot", "restore", file,
			"--data-dir", filepath.Join(e.cluster.Dir, dir),
			"--name", "ctl-1", "--advertise", e.cluster.Controllers[0].Address)
	}
	// Agents that joined the restored cluster refuse the old controllers.
	ctl := e.cluster.Controllers[0]
	e.must(ctl.Kill())
	olddir := filepath.Join(dir, "old")
	e.must(os.Rename(filepath.Join(e.cluster.Dir, ctl.Name), olddir))
	e.restore(file)
	e.confirmed("orders")
	e.must(ctl.Kill())
	e.must(os.Rename(filepath.Join(e.cluster.Dir, ctl.Name), filepath.Join(dir, "new")))
	e.must(os.Rename(olddir, filepath.Join(e.cluster.Dir, ctl.Name)))
	e.must(ctl.Start())
	e.until("the agent refuses the old controllers", func() error {
		if a := e.cluster.Agents[0]; a.Running() {
			return fmt.Errorf("it runs")
		} else if log := a.LogTail(3000); !strings.Contains(log, "belongs to cluster") {
			return harness.Fatal(fmt.Errorf("it ended for another reason: %s", log))
		}
		return nil
	})
}

// TestAllControllersRolledBack rolls all controllers' directories back to before a move and a topic creation. The
// agents detect it, the controllers refuse changes, and the remedy that status prints recovers everything.
func TestAllControllersRolledBack(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2)
	e.orders(4, 0)
	ctl := e.cluster.Controllers[0]
	dir, image := filepath.Join(e.cluster.Dir, ctl.Name), filepath.Join(t.TempDir(), "image")
	e.must(ctl.Kill())
	e.must(os.CopyFS(image, os.DirFS(dir)))
	e.must(ctl.Start())
	_, to := e.way("orders", 0)
	e.move("orders", 0, to)
	e.create("later", 2)
	e.fill("later", 1<<20)

	e.must(ctl.Kill())
	e.must(os.RemoveAll(dir))
	e.must(os.Rename(image, dir))
	// One agent detects the rollback while running, and the other at startup.
	e.restart(e.cluster.Process(to))
	e.must(ctl.Start())
	rolledBack := e.problem("state_rolled_back", "save a snapshot, stop the controllers, and restore the snapshot")
	e.wants(3, "restore", "topic", "create", "now", "--partitions", "1")

	rolledBack.run()
	e.loseControllers()
	e.restore(filepath.Join(e.cluster.Dir, "plane.snap"))
	rolledBack.resolved()
	e.owners = e.cluster.WatchOwners(e.clients, e.cluster.ControllerAddresses()) // the old watchers saw the rollback
	e.confirmed("orders", "later")
	if a := e.assignment("orders", 0); a.GetOwner() != to {
		t.Errorf("orders/0 is owned by %s, want %s: that is who has its records", a.GetOwner(), to)
	}
	e.load.Consume(e.clients, "later", "test", 0)
	e.verdict()
}
