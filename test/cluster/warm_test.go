package cluster_test

import (
	"context"
	"errors"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/linestore"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// externalStore is a replicating store whose driver runs outside the agent.
type externalStore struct {
	linestore.Store
	filesOnly atomic.Bool
}

func (s *externalStore) Preflight(ctx context.Context, p driver.Partition, o driver.Offer) (driver.Plan, error) {
	if s.filesOnly.Load() {
		return driver.Plan{Reason: "too little memory for a standby"}, nil
	}
	return s.Store.Preflight(ctx, p, o)
}

func (e *env) externalStore(node string) *externalStore {
	e.Helper()
	s := &externalStore{}
	server := httptest.NewServer(driver.Handler(s))
	e.Cleanup(server.Close)
	e.must2(e.cluster.AddAgent(e.ctx, node, "--stores", "lines="+server.Listener.Addr().String()))
	e.until(node+" has the store", func() error {
		return harness.Check(len(e.members()[node].GetNode().GetStores()) == 1, "it has none")
	})
	return s
}

// TestDryRunsPredictMoves runs with TLS and access control.
func TestDryRunsPredictMoves(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 1, 0)
	e.does("cluster", "settings", "set", "handoff_ttl=1m")
	a, db := e.externalStore("node-1"), driver.Partition{Name: "db/0"}
	e.does("topic", "create", "db", "--partitions", "1", "--store", "lines", "--max-pause", "500ms")
	e.moved("db", 0, "node-1")
	e.must(a.Write(e.ctx, db, "first"))
	b := e.externalStore("node-2")
	move := func(to, flag string) []string {
		return []string{"cluster", "move", "start", "db/0", "--to", to, "--timeout", "2m", flag}
	}

	t.Log(e.says("~50ms", move("node-2", "--dry-run")...))
	t.Log(e.says("warm", "cluster", "decommission", "node-1", "--dry-run"))
	if _, code := e.cli(move("node-1", "--dry-run")...); code == 0 {
		t.Error("the dry run accepts a move to the owner")
	}
	e.wants(0, "no moves in flight", "cluster", "moves")
	if a.Busy() || b.Busy() {
		t.Error("a dry run has started replication")
	}
	if out := e.does(move("node-2", "--wait")...); !strings.Contains(out, ": warm move") ||
		!strings.Contains(out, ", downtime ") {
		t.Error("the method or the downtime is missing")
	}
	e.must(b.Read(e.ctx, db, "first"))

	a.filesOnly.Store(true)
	const blocker = "exceeds the topic's limit of 500ms, and a warm move is not possible: too little memory"
	e.wants(3, blocker, move("node-1", "--dry-run")...)
	t.Log(e.wants(3, blocker, "cluster", "decommission", "node-2", "--dry-run", "--timeout", "2m"))
	out := e.wants(3, blocker, move("node-1", "--wait")...)
	t.Log(out, e.statusDetails(blocker))
	e.must(b.Write(e.ctx, db, "second"))

	_, remedy, _ := strings.Cut(out, "to allow it: naradctl-plane ")
	remedy, _, _ = strings.Cut(remedy, ")")
	e.statusDetails("next: naradctl-plane topic update db --max-pause")
	e.does(strings.Fields(remedy)...)
	e.moved("db", 0, "node-1")
	e.must(a.Read(e.ctx, db, "second"))
}

func TestExecStoreMovesOffAMountPoint(t *testing.T) {
	t.Parallel()
	a, b := newRedis(t), newRedis(t)
	e := start(t, 1, 0, patient...)
	e.does("cluster", "settings", "set", "handoff_ttl=1m")
	a.begin()
	e.host("node-1", "redis", a)
	e.host("node-2", "redis", b)
	e.moveOffMountPoint("redis", a.dir, e.notes([]string{"notes"}, a, b))
	restart := exec.CommandContext(e.ctx, "redis-server", "--port", a.port, "--bind", "127.0.0.1",
		"--appendonly", "yes", "--dir", a.dir)
	if out, err := restart.CombinedOutput(); err == nil || strings.Contains(string(out), "Ready to accept") {
		t.Errorf("Redis starts on the fenced directory: %s", out)
	}
}

func TestBuiltinDatabaseMovesOffAMountPoint(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"redis/warm", "postgresql/warm", "postgresql/file"} {
		t.Run(name, func(t *testing.T) {
			kind, method, _ := strings.Cut(name, "/")
			e, a, b := databases(t, kind, "db")
			dir := e.existing(a, "db/0")
			if method == "file" {
				conn, err := a.PostgreSQL(e.ctx, "db/0")
				e.must(err)
				e.must2(conn.Exec(e.ctx, "create unlogged table jobs as select 42"))
				e.must(conn.Close(e.ctx))
			}
			e.moveOffMountPoint("db", dir, e.notes([]string{"db/0"}, a, b))
		})
	}
}

// moveOffMountPoint adopts a directory and moves it. The source crashes in the first freeze, so it also has to undo
// the fence.
func (e *env) moveOffMountPoint(store, dir string, load *notes) {
	e.Helper()
	mounts.Bind(e, dir)
	e.does("store", "adopt", "db", "--store", store, "--node", "node-1", "--dir", dir)
	e.moved("db", 0, "node-1")
	load.more()
	frozen := e.arm("node-1", faults.HandoffFrozen, "kill", 0)
	e.begin("db", 0, "node-2")
	e.diesAt("node-1", frozen)
	e.moved("db", 0, "node-2")
	load.more()
	load.kept()
	e.until("the old copy is reclaimed", func() error {
		left, err := filepath.Glob(filepath.Join(dir, ".naradctl-plane.away*"))
		return errors.Join(err, harness.Check(len(left) == 0, "%q is left", left))
	})
}
