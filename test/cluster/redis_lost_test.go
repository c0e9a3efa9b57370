package cluster_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/drivers/redis"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// inMemory is the partition db/0 on node-1, whose one key exists only in the memory of its server.
type inMemory struct {
	*env
	a, b   *stores.Builtin
	dir    string
	server dbhost.Process
}

func adoptInMemory(t *testing.T) *inMemory {
	e, a, b := databases(t, "redis", "db")
	e.set(&settings{HandoffTtl: durationpb.New(5 * time.Minute)})
	m := &inMemory{env: e, a: a, b: b, dir: e.existing(a, "db/0")}
	e.redis(a, "config", "set", "appendonly", "no")
	e.must(os.RemoveAll(filepath.Join(m.dir, "appendonlydir")))
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", m.dir)
	e.moved("db", 0, "node-1")
	e.redis(a, "set", "key", "acknowledged")
	servers, err := a.Servers()
	e.must(err)
	m.server = servers[m.dir]
	return m
}

// crashAt starts a move, blocks its destination at a fault point, and kills the source's server.
func (m *inMemory) crashAt(point string, flags ...string) (resume func()) {
	reached := m.arm("node-2", point, "block", 0)
	m.does(append([]string{"cluster", "move", "start", "db/0", "--to", "node-2"}, flags...)...)
	m.struck(reached)
	m.must(errors.Join(m.server.Signal(syscall.SIGKILL), m.server.Wait(m.ctx)))
	return func() { m.must(harness.DisarmFaults(m.ctx, m.cluster.Process("node-2"))) }
}

func (m *inMemory) await(host *stores.Builtin, want string) {
	m.Helper()
	m.until(fmt.Sprintf("the key is %.20s", want), func() error {
		got := m.redis(host, "get", "key")
		return harness.Check(got == want, "it is %.100s", got)
	})
}

// recoverKey follows the advice of the status, which must bring the key back.
func (m *inMemory) recoverKey(lost *problem) {
	m.Helper()
	m.await(m.a, "<nil>")
	m.says("may have writes that the owner lacks", "cluster", "partition", "copies")
	lost.run()
	m.await(m.b, "acknowledged")
	lost.resolved()
}

func TestBuiltinRedisI9KeepsTheProvenStandbyOfARebootedSource(t *testing.T) {
	t.Parallel()
	m := adoptInMemory(t)
	resume := m.crashAt(faults.MoveInstalled)
	m.must(errors.Join(m.cluster.Process("node-1").Kill(), m.cluster.Process("node-1").Start()))
	m.await(m.a, "<nil>") // the handoff is revoked
	resume()
	m.problem("move_blocked", "exited during the freeze").run().resolved()
	m.recoverKey(m.problem("writes_lost", "exited during the freeze"))
}

func TestBuiltinRedisI9KeepsTheUnprovenStandbyOfACrashedSource(t *testing.T) {
	t.Parallel()
	m := adoptInMemory(t)
	resume := m.crashAt(faults.MoveFrozen, "--dir", filepath.Join(m.b.Dir, "chosen"))
	m.does("cluster", "move", "cancel", "db/0")
	m.await(m.a, "<nil>")
	resume()
	m.recoverKey(m.problem("writes_lost", "chosen.away-"))
}

func TestBuiltinRedisI9KeepsTheCopyOfARollbackToACrashedSource(t *testing.T) {
	t.Parallel()
	m := adoptInMemory(t)
	resume := m.crashAt(faults.MoveInstalled)
	taken, err := net.Listen("tcp", m.b.Address("db/0"))
	m.must(err)
	defer taken.Close()
	resume()
	lost := m.problem("writes_lost", "exited during the freeze")
	m.says("rolled back", "cluster", "moves", "--history")
	m.await(m.a, "<nil>")
	// The port is still taken, so the copy must get another.
	rescued := strings.Fields(lost.GetNextCommand())[3]
	lost.run()
	m.moved(rescued, 0, "node-2")
	lost.resolved()
	if got := m.note(m.b, rescued+"/0"); got != "acknowledged" {
		t.Errorf("the copy has %q", got)
	}
}

func TestBuiltinRedisI9KeepsTheLastCopyOfADeletedTopic(t *testing.T) {
	t.Parallel()
	m := adoptInMemory(t)
	reached := m.arm("node-2", faults.MoveFrozen, "block", 0)
	m.does("cluster", "move", "start", "db/0", "--to", "node-2")
	m.struck(reached)
	m.must(errors.Join(m.cluster.Process("node-1").Kill(), m.server.Signal(syscall.SIGKILL), m.server.Wait(m.ctx)))
	m.does("topic", "delete", "db", "--yes")
	m.killAndRestart("node-2")
	m.says("db/0", "cluster", "partition", "copies", "--from", "node-2")
	kept, err := filepath.Glob(filepath.Join(m.b.Dir, "db/quarantined/*/away"))
	if err != nil || len(kept) != 1 {
		t.Fatalf("the kept copies are %v (%v)", kept, err)
	}
	m.does("store", "adopt", "db", "--store", "db", "--node", "node-2", "--dir", kept[0], "--start")
	m.await(m.b, "acknowledged")
}

// receivesSnapshot reports whether the standby has the beginning of a snapshot.
func (m *inMemory) receivesSnapshot() bool {
	found, _ := filepath.Glob(filepath.Join(m.b.Dir, "db/active/*/data/temp-*.rdb"))
	return slices.ContainsFunc(found, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Size() > 0
	})
}

func TestBuiltinRedisMoveHaltsIfEachForkIsKilled(t *testing.T) {
	t.Parallel()
	m := adoptInMemory(t)
	// Each fork sends most of the key and then sleeps, so that its death looks like a lost connection.
	value := strings.Repeat("x", 1<<20)
	m.redis(m.a, "set", "key", value)
	m.redis(m.a, "config", "set", "rdbcompression", "no", "rdb-key-save-delay", 900_000_000)
	m.begin("db", 0, "node-2")
	m.until("the move halts", func() error {
		_, processes, err := redis.Program.Find(m.dir)
		for _, p := range processes {
			if p != m.server && m.receivesSnapshot() {
				err = errors.Join(err, p.Signal(syscall.SIGKILL))
			}
		}
		reasons := strings.Join(m.status().GetReasons(), "\n")
		halted := strings.Contains(reasons, "its fork is not killed") && strings.Contains(reasons, "halted")
		return errors.Join(err, harness.Check(halted, "%s", reasons))
	})
	m.does("cluster", "move", "cancel", "db/0")
	m.onlyOn(m.a, m.b)
	m.await(m.a, value)

	m.must(m.cluster.Process("node-1").Kill())
	m.wants(3, "node-1", "store", "release", "db")
}
