package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// oldRedis is a Redis server that is started outside the cluster, with an exec driver for adopting it.
type oldRedis struct {
	*testing.T
	port, dir, driver string
	run               string // the command that starts it, without the directory
}

// newRedis picks a free port and writes the driver's file. It does not start the server.
func newRedis(t *testing.T) *oldRedis {
	t.Helper()
	_, port, _ := net.SplitHostPort(harness.FreeAddress())
	r := &oldRedis{t, port, filepath.Join(t.TempDir(), "redis"), filepath.Join(t.TempDir(), "redis.yaml"),
		`redis-server --port ` + port + ` --bind 127.0.0.1 --daemonize yes --save "" --appendonly yes --appendfsync always --dir `}
	cli := "redis-cli -e -p " + port + " "
	commands := "version: redis-server --version\n" +
		"start: |\n  " + cli + "ping || " + r.run + "\"{directory}\"\n  until " + cli + "ping; do sleep 0.05; done\n" +
		"stop: '! " + cli + "config get dir | grep -qxF \"{directory}\" || " + cli + "shutdown'\n" +
		"check: redis-check-aof \"{directory}\"/appendonlydir/*.manifest\n" +
		"files: {sealed: ['*.base.rdb'], appended: ['*.incr.aof'], omitted: ['temp-*']}\n"
	if err := os.WriteFile(r.driver, []byte(commands), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Stop() }) // it may have ended
	return r
}

// begin starts the server without an agent.
func (r *oldRedis) begin() {
	r.Helper()
	if err := os.MkdirAll(r.dir, 0o755); err != nil {
		r.Fatal(err)
	}
	if out, err := exec.Command("sh", "-c", r.run+r.dir).CombinedOutput(); err != nil {
		r.Fatalf("%v: %s", err, out)
	}
	err := harness.Poll(r.Context(), "redis-server is up", func() error {
		_, err := r.call(r.Context(), "ping")
		return err
	})
	if err != nil {
		r.Fatal(err)
	}
}

// kill sends SIGKILL to the server.
func (r *oldRedis) kill() {
	r.Helper()
	pid, err := strconv.Atoi(r.pid())
	if err == nil {
		err = syscall.Kill(pid, syscall.SIGKILL)
	}
	if err != nil {
		r.Fatal(err)
	}
}

func (r *oldRedis) call(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, "redis-cli", append([]string{"-e", "-p", r.port}, args...)...).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// pid returns the server's process id, or "" if it does not answer.
func (r *oldRedis) pid() string {
	info, err := r.call(context.Background(), "info", "server")
	for line := range strings.Lines(info) {
		if pid, ok := strings.CutPrefix(line, "process_id:"); ok && err == nil {
			return strings.TrimSpace(pid)
		}
	}
	return ""
}

// Driver implements stores.Store.
func (r *oldRedis) Driver() string { return "exec:" + r.driver }

// Dial implements stores.Store.
func (r *oldRedis) Dial(ctx context.Context, _ string) (stores.Conn, error) {
	return stores.DialRedis(ctx, "tcp", "127.0.0.1:"+r.port)
}

// Stop implements stores.Store.
func (r *oldRedis) Stop() error {
	_, err := r.call(context.Background(), "shutdown", "nosave")
	return err
}

// notes is a write load on store partitions. Its clients write to whichever host accepts.
type notes struct {
	*stores.Load
	e       *env
	writing context.Context
	stop    context.CancelFunc
}

// notes starts clients for the given partitions on the given hosts.
func (e *env) notes(partitions []string, at ...stores.Store) *notes {
	n := &notes{Load: stores.NewLoad(5*time.Millisecond, partitions...), e: e}
	n.writing, n.stop = context.WithCancel(e.ctx)
	for _, s := range at {
		n.Add(n.writing, s)
	}
	return n
}

// more waits until every partition has acknowledged further writes.
func (n *notes) more() {
	n.e.Helper()
	n.e.must(n.More(n.e.ctx, 20))
}

// kept stops the clients, and checks that no acknowledged write was lost and no two hosts served concurrently.
func (n *notes) kept() {
	n.e.Helper()
	n.stop()
	n.Wait()
	lost, err := n.Lost(n.e.ctx)
	n.e.must(err)
	_, acked := n.Acknowledged()
	if n.e.Logf("acknowledged=%d lost=%d", acked, len(lost)); len(lost) > 0 || acked == 0 || n.OwnersAtOnce() != 1 {
		n.e.Errorf("%d of %d notes are lost; %d servers accepted writes concurrently",
			len(lost), acked, n.OwnersAtOnce())
	}
}

// host adds an agent with a store.
func (e *env) host(agent, kind string, s stores.Store, args ...string) *harness.Process {
	e.Helper()
	p, err := e.cluster.AddAgent(e.ctx, agent, append(args, "--stores", kind+"="+s.Driver())...)
	e.must(err)
	e.until(agent+" has the store", func() error {
		return harness.Check(len(e.members()[agent].GetNode().GetStores()) == 1, "it has none")
	})
	return p
}

// shipped adds an agent that uses an example driver from deploy/stores, and starts clients for it. It returns the
// agent's stores directory.
func (n *notes) shipped(agent, kind string) (dir string) {
	n.e.Helper()
	s, err := stores.Kinds[kind]("../../deploy/stores", stores.ShortDir(n.e))
	n.e.must(err)
	n.e.Cleanup(func() {
		n.e.cluster.KillAll() // an agent would restart the servers
		if err := s.Stop(); err != nil {
			n.e.Error(err)
		}
	})
	dir = stores.ShortDir(n.e)
	n.e.host(agent, kind, s, "--stores-dir", dir)
	n.Add(n.writing, s)
	return dir
}

// TestStoresMoveWhileClientsWrite drains a node under load, for each example driver.
func TestStoresMoveWhileClientsWrite(t *testing.T) {
	t.Parallel()
	for kind := range stores.Kinds {
		t.Run(kind, func(t *testing.T) {
			e := start(t, 1, 0, patient...)
			e.does("cluster", "settings", "set", "handoff_ttl=1m") // two slow checks would halt a move
			load := e.notes([]string{kind + "/0", kind + "/1", kind + "/2"})
			load.shipped("agent-1", kind)
			e.does("topic", "create", kind, "--partitions", "3", "--store", kind)
			load.more()
			e.wants(2, "kept by the store "+kind, "produce", kind, "x", "--agent", e.cluster.Agents[0].Address)
			load.shipped("agent-2", kind)
			e.does("cluster", "decommission", "agent-1", "--wait", "--timeout", "5m")
			load.more()
			load.kept()
			if len(load.Pauses()) < 3 {
				t.Error("not every partition was served by the new host")
			}
		})
	}
}

// TestOpenFileBlocksTheHandoff checks that a process with an open data file blocks the handoff. The move names the
// process, clients are served between attempts, and a retry succeeds once the file is closed.
func TestOpenFileBlocksTheHandoff(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	load := e.notes([]string{"redis/0"})
	dir := load.shipped("agent-1", "redis")
	e.does("topic", "create", "redis", "--partitions", "1", "--store", "redis")
	load.more()
	found, err := filepath.Glob(filepath.Join(dir, "redis/active/*/data/appendonlydir/*.incr.aof"))
	if err != nil || len(found) != 1 {
		t.Fatalf("%v, %v", found, err)
	}
	kept, err := os.OpenFile(found[0], os.O_WRONLY, 0)
	e.must(err)
	defer kept.Close()
	load.shipped("agent-2", "redis")
	e.does("cluster", "decommission", "agent-1")
	e.says("halted", "cluster", "moves", "-o", "wide")
	e.says(fmt.Sprintf("(process %d)", os.Getpid()), "cluster", "moves", "-o", "wide")
	load.more()
	if n := len(load.Pauses()); n != 0 {
		t.Errorf("it has moved %d times", n)
	}
	e.must(kept.Close())
	e.does("cluster", "move", "retry", "redis/0")
	e.until("it moves", func() error { return harness.Check(len(load.Pauses()) == 1, "it has not") })
	load.kept()
}

// TestAdoptedRedisMoves adopts a running Redis, moves it under load, and releases it on the destination.
func TestAdoptedRedisMoves(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	a, b := newRedis(t), newRedis(t)
	a.begin()
	load := e.notes([]string{"notes"}, a, b)
	load.more()
	first := a.pid()
	e.host("agent-1", "redis", a)
	adopt := []string{"store", "adopt", "redis-main", "--store", "redis", "--node", "agent-1", "--dir", a.dir + "/"}
	if out := e.does(append(adopt, "--dry-run")...); !strings.Contains(out, "process "+first) ||
		!strings.Contains(out, "no other node") {
		t.Error("the dry run does not say who uses the directory, and that no other node could")
	}
	e.does(adopt...)
	e.does(adopt...)
	e.moved("redis-main", 0, "agent-1")
	load.more()
	if now := a.pid(); now != first {
		t.Errorf("the server was process %s and is %q", first, now)
	}

	e.host("agent-2", "redis", b)
	copied := e.arm("agent-2", faults.MoveSealedSynced, "block", 0)
	e.does("cluster", "decommission", "agent-1", "--yes")
	e.struck(copied)
	e.until("people see how long the freeze will last", func() error {
		out, code := e.cli("cluster", "moves")
		return harness.Check(code == 0 && regexp.MustCompile(`redis-main/0 .* ~[1-9]\S*s `).MatchString(out),
			"exit code %d: %s", code, out)
	})
	e.says("the drain of agent-1 continues", "cluster", "decommission", "agent-1", "--wait", "--timeout", "1s")
	e.must(harness.DisarmFaults(e.ctx, e.cluster.Process("agent-2")))
	for range 2 { // at least the second command finds the node gone
		e.does("cluster", "decommission", "agent-1", "--wait", "--timeout", "2m")
	}
	e.moved("redis-main", 0, "agent-2")
	load.more()
	// The old copy may have been deleted already.
	notice := regexp.MustCompile(regexp.QuoteMeta("Its files are in "+a.dir+".away") + "|It is on another host")
	if why, err := os.ReadFile(a.dir); err != nil || !notice.Match(why) {
		t.Errorf("nothing says where the directory is: %v %s", err, why)
	}

	second := b.pid()
	out := e.does("store", "release", "redis-main")
	_, where, _ := strings.Cut(out, ": ")
	where, _, _ = strings.Cut(where, " on agent-2")
	e.until("the agent forgets it", func() error {
		return harness.Check(strings.Contains(e.cluster.Process("agent-2").LogTail(1<<20), "is no longer managed"),
			"it says nothing of it")
	})
	load.more()
	if dir, _ := b.call(e.ctx, "config", "get", "dir"); b.pid() != second || !strings.HasSuffix(dir, where) {
		t.Errorf("process %s in %s is now %s in %s", second, where, b.pid(), dir)
	}
	e.must(e.cluster.Process("agent-2").Stop(10 * time.Second))
	load.more()
	load.kept()
	if events := e.does("cluster", "events"); !strings.Contains(events, "directory_adopted") &&
		!strings.Contains(events, "directory adopted") {
		t.Error("the events do not tell of the adoption")
	}
}

// TestAdoptedRedisOutlivesItsAgent kills the source's agent after the adoption and at each step of the handoff.
func TestAdoptedRedisOutlivesItsAgent(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	a, b := newRedis(t), newRedis(t)
	a.begin()
	load := e.notes([]string{"notes"}, a, b)
	agent := e.host("agent-1", "redis", a)
	e.host("agent-2", "redis", b)
	e.pause()
	first := a.pid()
	request := fmt.Sprintf(`{"topic": "redis-main", "store": "redis", "nodeId": "agent-1", "directory": %q}`, a.dir+"/")
	status, text, err := rest(e.ctx, http.MethodPost,
		"http://"+e.cluster.Controllers[0].Address+"/v1/directories/adopt", strings.NewReader(request))
	if err != nil || status != http.StatusOK || !strings.Contains(text, "process "+first) {
		t.Fatalf("%d: %s, %v", status, text, err)
	}
	e.restart(agent)
	e.moved("redis-main", 0, "agent-1")
	load.more()
	if now := a.pid(); now != first {
		t.Errorf("the server was process %s and is %q", first, now)
	}

	record := e.arm("agent-1", faults.HandoffMarked, "kill", 0)
	e.does("cluster", "move", "start", "redis-main/0", "--to", "agent-2")
	for _, next := range []string{faults.HandoffFrozen, faults.ReclaimConfirmed, faults.ReclaimDeleted, ""} {
		e.struck(record)
		died := record
		record = e.armNext("agent-1", next, 0)
		e.diesAt("agent-1", died)
	}
	e.moved("redis-main", 0, "agent-2")
	load.more()
	e.until("the old files are gone", func() error {
		left, err := filepath.Glob(a.dir + ".*")
		why, rerr := os.ReadFile(a.dir)
		return harness.Check(len(left) == 0 && strings.Contains(string(why), "adopted the directory"),
			"left are %q, %s: %v", left, why, errors.Join(err, rerr))
	})
	if a.pid() != "" {
		t.Error("the old server serves still")
	}
	load.kept()
}

// TestALostRedisIsReplacedByItsBackup replaces a lost host's Redis with a backup on another host. When the lost host
// returns, its agent must not start the old service, must stop one that was started manually, and must keep the files.
func TestALostRedisIsReplacedByItsBackup(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0)
	e.set(&settings{OfflineStartDisabled: new(true)}) // the manual start below must not race with the agent
	a, b := newRedis(t), newRedis(t)
	a.begin()
	agent := e.host("agent-1", "redis", a)
	e.host("agent-2", "redis", b)
	e.pause()
	e.does("store", "adopt", "redis-main", "--store", "redis", "--node", "agent-1", "--dir", a.dir)
	e.moved("redis-main", 0, "agent-1")
	load := e.notes([]string{"notes"}, a, b)
	load.more()
	load.stop()
	load.Wait()

	// The backup.
	backup := b.dir + "-restored"
	e.must(os.CopyFS(backup, os.DirFS(a.dir)))
	if _, err := a.call(e.ctx, "set", "late", "1"); err != nil {
		t.Fatal(err)
	}
	replace := []string{"store", "replace", "redis-main/0", "--node", "agent-2"}
	dir := append(replace, "--dir", backup)
	e.wants(3, "which is alive", append(dir, "--yes")...)

	e.must(agent.Kill())
	a.kill()
	e.nodeIs("agent-1", planev1.NodeStatus_NODE_STATUS_DEAD)
	e.wants(0, "next: naradctl-plane store replace redis-main/0", "cluster", "status", "-o", "wide")
	lost := e.problem("service_lost", "restore a backup")
	empty := t.TempDir()
	e.wants(2, "is empty", append(replace, "--dir", empty, "--yes")...)
	e.must(os.WriteFile(filepath.Join(empty, "dump.rdb"), []byte("REDIS0011"), 0o600))
	e.wants(0, "not checked yet", append(replace, "--dir", empty, "--dry-run")...) // the check may modify a backup
	e.wants(3, "override: --yes", append(replace, "--dir", empty)...)
	e.wants(3, "the store cannot open", append(replace, "--dir", empty, "--yes")...)
	e.wants(0, "writes made after the backup will be lost", append(dir, "--dry-run")...)
	e.wants(3, "power it off first (override: --yes)", dir...)
	if as := e.assignment("redis-main", 0); as.GetOwner() != "agent-1" {
		t.Fatalf("a refusal has changed the owner to %s", as.GetOwner())
	}
	t.Log(e.wants(0, "and is served", e.advice(lost.next()+" --yes", "NODE", "agent-2", "DIRECTORY", backup)...))
	lost.resolved()
	t.Log(e.wants(0, "and is served", append(dir, "--yes")...))
	load.kept()
	if late, err := b.call(e.ctx, "exists", "late"); err != nil || late != "0" {
		t.Errorf("the backup has what was written after it: %s, %v", late, err)
	}

	// The host returns while no controller answers. Its cached view still makes it the owner.
	e.must(e.cluster.Controllers[0].Signal(syscall.SIGSTOP))
	e.must(agent.Start())
	e.until("the agent looks for controllers", func() error {
		_, alone, _ := strings.Cut(agent.LogTail(1<<20), "serving the logs that it last owned")
		return harness.Check(strings.Contains(alone, "no controller answers"),
			"it may still wait for them before it serves anything")
	})
	if pid := a.pid(); pid != "" {
		t.Errorf("the agent has started the lost Redis as process %s", pid)
	}
	// An operator starts the old server manually.
	a.begin()
	e.must(e.cluster.Controllers[0].Signal(syscall.SIGCONT))
	e.until("the old copy is quarantined", func() error {
		why, err := os.ReadFile(a.dir)
		return errors.Join(err, harness.Check(strings.Contains(string(why), "not served here"), "it says %s", why))
	})
	if pid := a.pid(); pid != "" {
		t.Errorf("two Redis serve: the old one is process %s", pid)
	}
	if _, err := os.Stat(filepath.Join(a.dir+".away", "appendonlydir")); err != nil {
		t.Errorf("what was lost and came back is not kept: %v", err)
	}
	e.moved("redis-main", 0, "agent-2")
	load.kept()

	// The old copy is kept, and blocks the node's removal, until it is discarded.
	e.wants(0, "did not come from this one", "cluster", "partition", "copies")
	e.wants(0, a.dir+".away", "cluster", "partition", "copies", "--from", "agent-1")
	discard := []string{"cluster", "partition", "discard", "redis-main/0"}
	e.wants(3, "(override: --yes)", append(discard, "--from", "agent-1")...)
	e.wants(5, "no such copy", append(discard, "--from", "agent-2", "--yes")...)
	e.does("cluster", "decommission", "agent-1", "--yes")
	copies := e.follow(e.finding("waits for its quarantined copies").GetNextCommand())
	e.does("cluster", "decommission", "agent-1", "--cancel")
	t.Log(e.wants(0, "is removed", append(e.advice(copies), "--yes")...))
	e.wants(0, "copy discarded", "cluster", "events")
	if left, err := filepath.Glob(a.dir + ".*"); err != nil || len(left) > 0 {
		t.Errorf("left are %q: %v", left, err)
	}
	e.wants(0, "no quarantined copies", "cluster", "partition", "copies")
	e.does("cluster", "decommission", "agent-1", "--wait", "--timeout", "1m")
	load.kept()
}

// TestServiceSupervision checks that a killed Redis is restarted with its data, unless its node is in maintenance. A
// port conflict is reported, and the other server is left alone.
func TestServiceSupervision(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	r := newRedis(t)
	r.begin()
	load := e.notes([]string{"notes"}, r)
	load.more()
	e.host("agent-1", "redis", r)
	e.does("store", "adopt", "redis-main", "--store", "redis", "--node", "agent-1", "--dir", r.dir)
	e.moved("redis-main", 0, "agent-1")
	r.kill()
	load.more()

	e.does("cluster", "maintenance", "start", "agent-1")
	e.until("the agent has heard of the maintenance", func() error {
		r.kill() // the agent restarts it if it has not seen the maintenance yet
		for range 20 {
			<-time.After(500 * time.Millisecond)
			if r.pid() != "" {
				return fmt.Errorf("it was started")
			}
		}
		return nil
	})
	e.statusDetails("redis-main/0 is not served")
	e.statusDetails("during the maintenance")
	e.does("cluster", "maintenance", "stop", "agent-1")
	load.more()

	first := r.pid()
	e.does("topic", "create", "second", "--partitions", "1", "--store", "redis")
	e.statusDetails("second/0 is not served")
	e.statusDetails("no process uses")
	e.does("topic", "delete", "second", "--yes")
	e.says("OK", "cluster", "status")
	if r.pid() != first {
		t.Error("the first Redis was ended for the second")
	}
	load.kept()
}
