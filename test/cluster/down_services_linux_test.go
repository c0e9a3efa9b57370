package cluster_test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// crash kills the server in dir.
func (e *env) crash(host *stores.Builtin, dir string) {
	e.Helper()
	servers, err := host.Servers()
	e.must(err)
	e.must(errors.Join(servers[dir].Signal(syscall.SIGKILL), servers[dir].Wait(e.ctx)))
}

func (e *env) sql(host *stores.Builtin, statement string) error {
	conn, err := host.PostgreSQL(e.ctx, "db/0")
	if err != nil {
		return err
	}
	defer conn.Close(e.ctx)
	_, err = conn.Exec(e.ctx, statement)
	return err
}

// crashedOnFullDisk returns a PostgreSQL on node-1 that has panicked on a disk without a free byte. That disk also
// holds the agent's own files.
func crashedOnFullDisk(t *testing.T) (e *env, disk *mounts.Small, a *stores.Builtin, load *notes) {
	disk, ample := mounts.NewSmall(t, 160<<20), mounts.NewSmall(t, 1<<30)
	e = startWith(t, 1, 0, func(o *harness.Options) {
		keepDiskMarks(t, o)
		o.ControllerArgs = append(o.ControllerArgs, patient...)
	})
	e.pause()
	e.must(os.Chmod(filepath.Dir(disk.Dir), 0o755))
	a, err := stores.NewBuiltin("postgresql", filepath.Join(disk.Dir, "db"))
	e.must(err)
	b, err := stores.NewBuiltin("postgresql", filepath.Join(ample.Dir, "db"))
	e.must(err)
	e.Cleanup(func() {
		e.cluster.KillAll()
		e.must(a.Stop())
		e.must(b.Stop())
	})
	e.host("node-1", "db", a, "--stores-dir", a.Dir, "--data-dir", filepath.Join(disk.Dir, "agent"),
		"--min-disk-free", "1MiB")
	e.host("node-2", "db", b, "--stores-dir", b.Dir)
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", e.existing(a, "db/0"))
	e.moved("db", 0, "node-1")
	load = e.notes([]string{"db/0"}, a, b)
	load.more()
	disk.Fill()
	e.until("the server panics", func() error {
		err := e.sql(a, "select pg_logical_emit_message(true, 'x', repeat('x', 16000000))")
		return harness.Check(err != nil, "it still writes")
	})
	return e, disk, a, load
}

func TestCrashedPostgreSQLLeavesItsFullDisk(t *testing.T) {
	t.Parallel()
	e, disk, a, load := crashedOnFullDisk(t)
	full := e.problem("service_down", "free up at least")
	e.says("writes to db/0 fail", "cluster", "status")
	disk.Fill()
	e.says("the service is down", moveDB("node-2", "--dry-run")...)
	full.run()
	flipped := e.arm("node-2", faults.MoveFlipped, "block", 0)
	e.follow(full.GetText())
	e.struck(flipped)
	original := filepath.Join(a.Dir, "existing.away")
	e.must2(os.Stat(original))
	e.must(harness.DisarmFaults(e.ctx, e.cluster.Process("node-2")))
	e.moved("db", 0, "node-2")
	load.more()
	load.kept()
	full.resolved()
	e.until("the original is deleted", func() error { return harness.Check(!dbhost.Exists(original), "it exists") })
}

func TestCrashedPostgreSQLRestartsOnceSpaceIsFree(t *testing.T) {
	t.Parallel()
	e, disk, _, load := crashedOnFullDisk(t)
	full := e.problem("service_down", "free up at least").run()
	e.wants(3, "No space left", "store", "restart", "db")
	disk.Free()
	e.says("db/0 on node-1", "store", "restart", "db")
	load.more()
	load.kept()
	full.resolved()
}

func TestFailedStartInMaintenanceOffersARestart(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	a := e.database("node-1", "redis", "db")
	dir := e.existing(a, "db/0")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", dir)
	e.moved("db", 0, "node-1")
	e.does("cluster", "maintenance", "start", "node-1")
	agent := e.cluster.Process("node-1")
	e.must(agent.Kill())
	e.crash(a, dir)
	taken := e.occupy(a.Address("db/0"))
	e.starts(agent)
	failed := e.problem("open_failed", "then start the service")
	e.must(taken.Close())
	failed.run()
	e.notes([]string{"db/0"}, a).more()
	e.does("cluster", "maintenance", "stop", "node-1")
	failed.resolved()
}

// The service cannot start because its port is taken, and its agent has restarted since it last ran.
func TestDownDatabaseMovesOnlyForAnOperator(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"redis", "postgresql"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			e := start(t, 1, 0, patient...)
			a, b := e.database("node-1", kind, "db"), e.database("node-2", kind, "db")
			dir := e.existing(a, "db/0")
			e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", dir)
			e.moved("db", 0, "node-1")
			load := e.notes([]string{"db/0"}, a, b)
			load.more()
			e.says("restarted db/0 on node-1", "store", "restart", "db")
			load.more()

			agent := e.cluster.Process("node-1")
			e.must(agent.Kill())
			e.crash(a, dir)
			taken := e.occupy(a.Address("db/0"))
			if logs, _ := filepath.Glob(dir + "/appendonlydir/*.incr.aof"); kind == "redis" {
				e.onHost("printf '*3\\r\\n$3\\r\\nse' >>" + logs[len(logs)-1]) // a torn write
			}
			e.starts(agent)
			e.until("the start fails", func() error {
				out, _ := e.cli("cluster", "status")
				return harness.Check(strings.Contains(out, "already in use"), "%s", out)
			})
			if kind == "postgresql" {
				link := filepath.Join(dir, "pg_tblspc", "16999")
				e.must(os.Symlink("/srv/elsewhere", link))
				e.wants(3, "tablespace in /srv/elsewhere", moveDB("node-2", "--dry-run")...)
				wal := filepath.Join(a.Dir, "wal")
				e.must(errors.Join(os.Remove(link), os.Rename(dir+"/pg_wal", wal)))
				e.must(os.Symlink(wal+".gone", dir+"/pg_wal"))
				e.wants(3, "cannot recover without", moveDB("node-2", "--dry-run")...)
				e.must(errors.Join(os.Remove(dir+"/pg_wal"), os.Symlink(wal, dir+"/pg_wal")))
			}

			e.does("cluster", "maintenance", "start", "node-1", "--evacuate")
			waits := e.problem("move_retrying", "db/0")
			if out, _ := e.cli("cluster", "status", "-o", "wide"); strings.Contains(out, "--fresh") {
				t.Errorf("the files are intact, but status says:\n%s", out)
			}
			e.wants(3, "is moving", "store", "restart", "db")
			waits.run()
			e.moved("db", 0, "node-2")
			e.must(taken.Close())
			load.more()
			load.kept()
			waits.resolved()
		})
	}
}

// occupy listens on an address until the test ends.
func (e *env) occupy(address string) (taken net.Listener) {
	e.Helper()
	e.until(address+" is free", func() (err error) {
		taken, err = net.Listen("tcp", address)
		return err
	})
	e.Cleanup(func() { _ = taken.Close() })
	return taken
}

func TestDownExecServiceSurvivesFailedMoves(t *testing.T) {
	t.Parallel()
	f, a, _ := adoptedForFailure(t)
	f.source.set("after-stop", "sleep 5") // longer than a client's attempt
	f.source.set("before-start", "echo broken host; exit 1")
	f.source.set("before-offer", `[ -n "$down" ]`)
	f.wants(3, "broken host", "store", "restart", "db")

	// Other files at the path may be half of a backup.
	f.onHost("mv " + a.dir + " " + a.dir + ".own && cp -a " + a.dir + ".own " + a.dir)
	f.wants(3, "were replaced since it last ran", moveDB("agent-2", "--dry-run")...)
	f.wants(3, "were replaced since it last ran", moveDB("agent-2", "--wait")...)
	f.does("cluster", "move", "cancel", "db/0")
	f.onHost("rm -r " + a.dir + " && mv " + a.dir + ".own " + a.dir)

	// The original outlasts a failure before the flip, and one after it.
	f.destination.set("before-check", "exit 1")
	f.wants(3, "halted", moveDB("agent-2", "--wait")...)
	f.destination.set("before-check", "")
	f.destination.set("before-start", "exit 1")
	f.does("cluster", "move", "retry", "db/0")
	returned := f.problem("move_returned", "db/0")
	f.destination.set("before-start", "")
	returned.run()
	f.servedBy("agent-2")
	returned.resolved()
	f.says("did not start on agent-1 either", "cluster", "partition", "copies")
	f.load.kept()
}

func TestRestartAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	a, err := stores.NewBuiltin("redis", stores.ShortDir(t))
	e.must(err)
	e.Cleanup(func() {
		e.cluster.KillAll()
		e.must(a.Stop())
	})
	program := filepath.Join(a.Dir, "redis-server")
	upgrade := `cp "$(command -v redis-server)" ` + program + ".new && mv " + program + ".new " + program
	e.onHost(upgrade)
	e.must2(e.cluster.AddAgent(e.ctx, "node-1", "--stores-dir", a.Dir, "--stores", "db="+a.Driver()+"&bin="+a.Dir))
	e.does("topic", "create", "db", "--partitions", "2", "--store", "db")
	load := e.notes([]string{"db/0", "db/1"}, a)
	load.more()
	e.says("restarted db/1", "store", "restart", "db")

	e.onHost(upgrade)
	first, second := e.problem("restart_needed", "db/0"), e.problem("restart_needed", "db/1")
	e.says("store restart db/0", "cluster", "status") // it exits with 0
	first.run()
	e.does("cluster", "maintenance", "start", "node-1")
	second.run().resolved()
	first.resolved()
	load.more()

	servers, err := a.Servers()
	e.must(err)
	for dir := range servers {
		e.crash(a, dir)
	}
	e.wants(3, "during the maintenance", "store", "restart", "db")
	e.does("cluster", "maintenance", "stop", "node-1")
	for _, name := range []string{"db/0", "db/1"} {
		e.says(name+" on node-1", "store", "restart", name)
	}
	load.kept()

	e.create("log", 1)
	e.wants(2, "no service to restart", "store", "restart", "log")
}

func TestPostgreSQLWithAGapInItsWALDoesNotMove(t *testing.T) {
	t.Parallel()
	e, a, _ := databases(t, "postgresql", "db")
	dir := e.adoptWithNote(a)
	var segments []string
	for range 3 {
		segments = append(segments,
			e.query(a, "insert into notes values ('more')", "select pg_walfile_name(pg_switch_wal())"))
	}
	agent := e.cluster.Process("node-1")
	e.must(agent.Kill())
	e.crash(a, dir)
	e.occupy(a.Address("db/0"))
	e.starts(agent)
	e.says("already in use", "cluster", "status")
	e.does(moveDB("node-2", "--dry-run")...)
	middle := filepath.Join(dir, "pg_wal", segments[1])
	e.must(os.Remove(middle))
	e.wants(3, "cannot recover without "+middle, moveDB("node-2", "--dry-run")...)
}

func TestDecommissionInMaintenanceStartsNoStoppedService(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	a := e.database("node-1", "redis", "db")
	dir := e.existing(a, "db/0")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", dir)
	e.moved("db", 0, "node-1")
	e.does("cluster", "maintenance", "start", "node-1")
	b := e.database("node-2", "redis", "db")
	load := e.notes([]string{"db/0"}, a, b)
	load.more()
	e.crash(a, dir)
	e.statusDetails("during the maintenance")

	e.does("cluster", "decommission", "node-1", "--yes")
	waits := e.problem("move_retrying", "waits for its service, which is down")
	waits.run()
	e.says("has left the cluster", "cluster", "decommission", "node-1", "--yes", "--wait")
	load.more()
	load.kept()
	waits.resolved()
}
