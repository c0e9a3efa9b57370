package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/test/stores"
)

const (
	// badOffset is where the tests spoil a file.
	badOffset = 200 * mounts.BlockSize
	// fewMoveReads bounds the failed reads of three attempts. The kernel tries a block several times for one read.
	fewMoveReads = 12
)

// tableData has no zeros, and ends within a block.
var tableData = bytes.Repeat([]byte("row\n"), 1<<19+25)

// withFailingDisk returns a cluster without agents, and a disk that services of other users can reach.
func withFailingDisk(t *testing.T) (*env, *mounts.Failing) {
	need.Programs(t, "ddrescue")
	disk := mounts.NewFailing(t)
	e := start(t, 1, 0, patient...)
	e.must(os.Chmod(filepath.Dir(disk.Dir), 0o755))
	return e, disk
}

// haltsOn waits until the move of a partition has halted on a file. It skips the wait after the first failure.
func (e *env) haltsOn(partition, file string, disk *mounts.Failing) {
	e.Helper()
	if !strings.Contains(e.says(file, "cluster", "moves"), "halted") {
		e.does("cluster", "move", "retry", partition)
	}
	if out := e.says("ddrescue", "cluster", "moves"); !strings.Contains(out, file) {
		e.Errorf("the halted move does not name %s:\n%s", file, out)
	}
	e.Logf("the disk has failed %d reads", disk.FailedReads())
	if n := disk.FailedReads(); n > fewMoveReads {
		e.Errorf("the disk has failed %d reads", n)
	}
}

// rescue copies a directory with one bad file as the runbook does, and returns the copy.
func (e *env) rescue(dir, file string) string {
	e.Helper()
	rescued := filepath.Join(stores.ShortDir(e), "rescued")
	const script = `! cp -a "$1" "$2" &&
		ddrescue --quiet --idirect --sector-size=4096 "$1/$3" "$2/$3" &&
		truncate --reference="$1/$3" "$2/$3" &&
		cp -a --attributes-only "$1/$3" "$2/$3"`
	if out, err := exec.Command("sh", "-c", script, "sh", dir, rescued, file).CombinedOutput(); err != nil {
		e.Fatalf("%v: %s", err, out)
	}
	return rescued
}

// lacksOneBlock checks that the only file that matches a glob is tableData without the spoiled block.
func (e *env) lacksOneBlock(glob string) {
	e.Helper()
	want := bytes.Clone(tableData)
	clear(want[badOffset : badOffset+mounts.BlockSize])
	if got, err := os.ReadFile(e.onlyFile(glob)); err != nil || !bytes.Equal(got, want) {
		e.Errorf("%s has %d bytes that differ from the readable data: %v", glob, len(got), err)
	}
}

func (e *env) onlyFile(glob string) string {
	e.Helper()
	files, err := filepath.Glob(glob)
	if err != nil || len(files) != 1 {
		e.Fatalf("%s matches %v: %v", glob, files, err)
	}
	return files[0]
}

func TestRunbookUnreadableFile(t *testing.T) {
	t.Parallel()
	e, disk := withFailingDisk(t)
	e.skipIDs()
	dir, healthy := filepath.Join(disk.Dir, "app"), e.TempDir()
	table := filepath.Join(dir, "table")
	e.must(errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(table, tableData, 0o600)))
	source := e.idleService("agent-1")
	e.does("store", "adopt", "app", "--store", "files", "--node", "agent-1", "--dir", dir, "--start")
	e.moved("app", 0, "agent-1")
	destination := e.idleService("agent-2")
	disk.Spoil(table, badOffset)
	e.does("cluster", "decommission", "agent-1", "--yes")
	e.haltsOn("app/0", table, disk)
	e.wants(3, "stop its service", "store", "replace", "app/0", "--node", "agent-1", "--dir", healthy, "--yes")

	original := fmt.Sprint("--copy ", e.assignment("app", 0).GetPartition().GetTopicId())
	var afterRescue int
	e.replay("unreadable-file", map[string]func(){
		"the service is stopped": source.stop,
		"the service has moved, and its data is acceptable": func() {
			afterRescue = disk.FailedReads()
			e.moved("app", 0, "agent-2")
			e.lacksOneBlock(destination.storesDir + "/files/active/*/data/table")
			e.onlyFile(dir + ".away/table")
			e.says("partition discard app/0", e.advice(e.finding("diverged").GetNextCommand())...)
		},
	}, dir, "/srv/app", healthy, "/mnt/healthy", original, "--copy 17")
	e.does("cluster", "decommission", "agent-1", "--yes", "--wait", "--timeout", "40s")
	if n := disk.FailedReads() - afterRescue; n > 0 {
		t.Errorf("the original was read again, with %d failures", n)
	}
}

// The block fails only after the file was copied, when the service is already stopped for the handoff.
func TestABlockThatFailsAfterTheFlipEndsTheAudit(t *testing.T) {
	t.Parallel()
	e, disk := withFailingDisk(t)
	e.idleServiceIn("agent-1", disk.Dir)
	e.does("topic", "create", "app", "--store", "files", "--balance", "off")
	e.moved("app", 0, "agent-1")
	e.idleService("agent-2")
	e.must(os.WriteFile(e.onlyFile(disk.Dir+"/files/active/*/data/table"), tableData, 0o600))
	auditing := e.arm("agent-1", faults.AuditStarting, "block", 0)
	e.does("cluster", "decommission", "agent-1", "--yes")
	e.struck(auditing)
	disk.Spoil(e.onlyFile(disk.Dir+"/files/active/*/away/table"), badOffset)
	e.release("agent-1")

	failed := e.problem("audit_failed", "the source cannot read its old copy").run()
	e.must(harness.Check(disk.FailedReads() <= fewMoveReads, "the disk has failed %d reads", disk.FailedReads()))
	e.does("cluster", "partition", "discard", "app/0", "--from", "agent-1", "--yes")
	e.leavesPermanently("agent-1")
	failed.resolved()
}

func TestAMoveHaltsOnAFileThatFailsInTheFreeze(t *testing.T) {
	t.Parallel()
	for _, remedy := range []string{"retry", "rescue"} {
		t.Run(remedy, func(t *testing.T) {
			t.Parallel()
			e, disk := withFailingDisk(t)
			source := e.idleServiceIn("agent-1", disk.Dir)
			e.does("topic", "create", "app", "--store", "files", "--balance", "off")
			e.moved("app", 0, "agent-1")
			destination := e.idleService("agent-2")
			table := e.onlyFile(disk.Dir + "/files/active/*/data/table")
			e.must(os.WriteFile(table, tableData, 0o600))

			reached := e.arm("agent-2", faults.MoveConverged, "block", 0)
			e.does("cluster", "move", "start", "app/0", "--to", "agent-2")
			e.struck(reached)
			e.must(os.Chtimes(table, time.Time{}, time.Now()))
			disk.Spoil(table, badOffset)
			e.must(harness.DisarmFaults(e.ctx, e.cluster.Process("agent-2")))
			e.haltsOn("app/0", table, disk)
			halted := e.problem("move_blocked", "cluster move retry app/0")
			e.wants(3, "is served here", "store", "replace", "app/0", "--node", "agent-1", "--dir", t.TempDir())

			if halted.run(); remedy == "retry" {
				disk.Heal()
				e.does("cluster", "move", "retry", "app/0")
				e.moved("app", 0, "agent-2")
				halted.resolved()
				return
			}
			source.stop()
			rescued := e.rescue(filepath.Dir(table), "table")
			down := e.problem("service_down", "rescue its files")
			replace := e.advice(down.next(), "DIRECTORY", rescued)
			e.refusesWhileRunning(filepath.Dir(table), replace)
			for line := range strings.Lines(e.does(append(replace, "--yes")...)) {
				if strings.HasPrefix(line, "note: ") {
					e.follow(line)
				}
			}
			e.moved("app", 0, "agent-2")
			e.lacksOneBlock(destination.storesDir + "/files/active/*/data/table")
			e.onlyFile(disk.Dir + "/files/quarantined/*/away/table")
			e.says("/quarantined/", "cluster", "partition", "copies", "--from", "agent-2") // it has the lost block
			halted.resolved()
			down.resolved()
		})
	}
}

// refusesWhileRunning starts a service by hand, and checks that a replacement of its directory is refused.
func (e *env) refusesWhileRunning(dir string, replace []string) {
	e.Helper()
	table, err := os.OpenFile(filepath.Join(dir, "table"), os.O_WRONLY, 0)
	e.must(err)
	defer table.Close()
	service := exec.Command("sleep", "600")
	service.Dir, service.ExtraFiles = dir, []*os.File{table}
	e.must(service.Start())
	e.wants(3, "still runs", append(replace, "--yes")...)
	e.must(service.Process.Kill())
	_ = service.Wait() // it was killed
}

// The file changes all the time, so the listing skips it, and the copy meets the bad block.
func TestAnImportedShardIsRescued(t *testing.T) {
	t.Parallel()
	e, disk := withFailingDisk(t)
	a, b := e.valueHost("agent-1"), e.valueHost("agent-2")
	intact, dir := filepath.Join(disk.Dir, "0"), filepath.Join(disk.Dir, "1")
	table, list := filepath.Join(dir, "table"), filepath.Join(t.TempDir(), "shards")
	e.must(errors.Join(writeValue(intact, "zero"), writeValue(dir, "one"), os.WriteFile(table, tableData, 0o600),
		os.WriteFile(list, []byte("0 agent-1 "+intact+"\n1 agent-1 "+dir+"\n"), 0o600)))
	e.does("store", "adopt", "tenants", "--store", "mine", "--shards", list)
	a.serves("one")
	e.must(os.Chtimes(table, time.Time{}, time.Now().Add(time.Hour)))
	disk.Spoil(table, badOffset)
	e.does("cluster", "move", "start", "tenants/1", "--to", "agent-2")
	e.haltsOn("tenants/1", table, disk)
	a.serves("one")
	halted := e.problem("move_blocked", "ddrescue").run()

	e.must(a.server.Close())
	rescued := e.rescue(dir, "table")
	a.startDriver()
	e.finding("stays closed until rescued files replace it")
	e.until("the intact shard is reopened", func() error {
		_, served := a.driver.served.Load("tenants/0")
		return harness.Check(served, "it is closed")
	})
	if _, served := a.driver.served.Load("tenants/1"); served {
		t.Error("the original accepts writes that the rescued files lack")
	}
	e.wants(0, "is kept in "+dir, a.replace(rescued, "--yes")...)
	a.serves("one")
	e.does("cluster", "maintenance", "stop", "agent-1")
	e.move("tenants", 1, "agent-2")
	b.serves("one")
	e.lacksOneBlock(b.agent.DataDir + "/stores/mine/active/*/data/table")
	halted.resolved()
}

// databaseOnFailingDisk returns the directory of a database on node-1, which has adopted it.
func databaseOnFailingDisk(t *testing.T, kind string) (e *env, disk *mounts.Failing, a, b *stores.Builtin, dir string) {
	e, disk = withFailingDisk(t)
	a, err := stores.NewBuiltin(kind, filepath.Join(disk.Dir, "db"))
	e.must(err)
	e.Cleanup(func() {
		e.cluster.KillAll()
		e.must(a.Stop())
	})
	e.host("node-1", "db", a, "--stores-dir", a.Dir)
	dir = e.existing(a, "db/0")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", dir)
	e.moved("db", 0, "node-1")
	return e, disk, a, e.database("node-2", kind, "db"), dir
}

// In a warm move the server reads the files, and not the agent.
func TestBuiltinPostgreSQLIsRescued(t *testing.T) {
	t.Parallel()
	e, disk, a, b, dir := databaseOnFailingDisk(t, "postgresql")
	e.must(e.sql(a, "create table notes as select generate_series(1, 50000) as n; create table other (n int)"))
	e.must(e.sql(a, "vacuum notes"))
	e.must(e.sql(a, "checkpoint"))
	conn, err := a.PostgreSQL(e.ctx, "db/0")
	e.must(err)
	var file string
	e.must(errors.Join(conn.QueryRow(e.ctx, "select pg_relation_filepath('notes')").Scan(&file), conn.Close(e.ctx)))
	disk.Spoil(filepath.Join(dir, file), badOffset)
	e.does("cluster", "decommission", "node-1", "--yes")
	e.haltsOn("db/0", file, disk)
	e.must(e.sql(a, "insert into other values (1)"))
	halted := e.problem("move_blocked", "ddrescue").run()

	e.crash(a, dir)
	rescued := e.rescue(dir, file)
	e.does(append(e.advice(halted.GetText(), "DIRECTORY", rescued), "--yes")...)
	e.must(e.sql(a, "set zero_damaged_pages = on; create table saved as select * from notes; drop table notes"))
	e.does("cluster", "maintenance", "stop", "node-1")
	e.moved("db", 0, "node-2")
	e.must(e.sql(b, "select 1 / (count(*) > 49000)::int, 1 / (select count(*) from other) from saved"))
	halted.resolved()
}

// A warm move of Redis copies the server's memory, so a bad block costs nothing.
func TestBuiltinRedisLeavesItsUnreadableFile(t *testing.T) {
	t.Parallel()
	e, disk, a, b, dir := databaseOnFailingDisk(t, "redis")
	e.redis(a, "set", "key", string(tableData))
	disk.Spoil(e.onlyFile(dir+"/appendonlydir/*.incr.aof"), badOffset)
	e.does("cluster", "decommission", "node-1", "--yes", "--wait", "--timeout", "40s")
	if got := e.redis(b, "get", "key"); got != string(tableData) {
		t.Errorf("the key has %d bytes", len(got))
	}
	if n := disk.FailedReads(); n > fewMoveReads {
		t.Errorf("the disk has failed %d reads", n)
	}
}
