package cluster_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// relocate does what an administrator does to give db/0 a larger disk: it copies the stopped database, and starts a
// server on the copy. The new server then acknowledges a note.
func (e *env) relocate(host *stores.Builtin, dir string) string {
	e.Helper()
	d, err := host.NewDriver()
	e.must(err)
	larger := filepath.Join(host.Dir, "larger")
	e.must(d.Close(e.ctx, driver.Partition{Name: "db/0", Directory: dir}))
	e.onHost("cp -a " + dir + " " + larger)
	e.must(d.Open(e.ctx, driver.Partition{Name: "db/0", Directory: larger}, false))
	e.onHost("cp -a " + filepath.Join(dir, dbhost.StateFile) + " " + larger) // only a driver updates this file
	e.setNote(host, "relocated")
	return larger
}

func (e *env) hasNote(host *stores.Builtin, want string) {
	e.Helper()
	if got := e.note(host, "db/0"); got != want {
		e.Errorf("the note is %q, want %q", got, want)
	}
}

func TestRelocatedDatabaseMovesOnlyFromItsNewDirectory(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"redis", "postgresql"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			e, a, b := databases(t, kind, "db")
			dir, agent := e.adoptWithNote(a), e.cluster.Process("node-1")
			e.must(agent.Kill())
			larger := e.relocate(a, dir)
			e.starts(agent)
			e.says(larger, "cluster", "status")
			e.wants(3, larger, moveDB("node-2", "--dry-run")...)
			e.wants(3, larger, "cluster", "decommission", "node-1", "--dry-run")
			e.wants(3, larger, "store", "restart", "db")
			e.wants(3, larger, moveDB("node-2", "--wait")...)

			e.does("cluster", "decommission", "node-1")
			drain := e.problem("move_blocked", "--dir "+larger).run()
			relocated := e.problem("service_down", `run "naradctl-plane store replace`)
			e.follow(relocated.next() + " --yes")
			relocated.resolved()
			drain.resolved()
			e.moved("db", 0, "node-1")
			e.does(moveDB("node-2", "--wait")...)
			e.hasNote(b, "relocated")
		})
	}
}

func TestAbandonedDirectoryIsNotStartedAfterAReboot(t *testing.T) {
	t.Parallel()
	e, a, _ := databases(t, "redis", "db")
	dir, agent := e.adoptWithNote(a), e.cluster.Process("node-1")
	e.must(agent.Kill())
	larger := e.relocate(a, dir)
	e.starts(agent)
	e.says(larger, "cluster", "status")
	e.must(agent.Kill())
	e.crash(a, larger)
	e.starts(agent)
	e.says("last ran on "+larger, "cluster", "status")
	e.wants(3, larger, "store", "restart", "db")

	// Its disk may only be unmounted, so the operator has to give the directory up.
	e.must(os.Rename(larger, larger+".unused"))
	e.wants(3, "which is missing now", moveDB("node-2", "--dry-run")...)
	e.does("store", "restart", "db")
	e.hasNote(a, "acknowledged")
	e.does(moveDB("node-2", "--wait")...)
}

func TestDatabaseDoesNotMoveWhileAnotherHasItsAddress(t *testing.T) {
	t.Parallel()
	e, a, _ := databases(t, "redis", "db")
	dir, agent := e.adoptWithNote(a), e.cluster.Process("node-1")
	e.must(agent.Kill())
	e.crash(a, dir)
	d, err := a.NewDriver()
	e.must(err)
	other := driver.Partition{Name: "db/0", Directory: filepath.Join(a.Dir, "other")}
	e.must(d.Open(e.ctx, other, true))
	e.starts(agent)
	e.says(other.Directory, "cluster", "status")
	e.wants(3, other.Directory, moveDB("node-2", "--dry-run")...)
	e.must(d.Close(e.ctx, other))
	e.awaitServing(a)
	e.hasNote(a, "acknowledged")
}
