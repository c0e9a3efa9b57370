package cluster_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// withValueShards returns two hosts, of which the first has both shards of the topic tenants.
func withValueShards(t *testing.T) (e *env, first, second *valueHost) {
	e = start(t, 1, 0, patient...)
	e.skipIDs()
	first = e.valueHost("agent-1")
	e.does("topic", "create", "tenants", "--partitions", "2", "--store", "mine", "--balance", "off")
	e.must(e.cluster.API.AwaitOpen(e.ctx, "tenants"))
	return e, first, e.valueHost("agent-2")
}

// listedCopy waits until the node lists a copy in the place "staged" or "quarantined", and returns its directory.
func (h *valueHost) listedCopy(place string) string {
	out := h.e.says("/"+place+"/", "cluster", "partition", "copies", "--from", h.agent.Name)
	return regexp.MustCompile(`/\S+/` + place + `/[\w/-]+`).FindString(out)
}

func TestRunbookRestoreShard(t *testing.T) {
	t.Parallel()
	e, a, b := withValueShards(t)
	monday, tuesday := a.backup("monday"), a.backup("tuesday")
	e.replay("restore-shard", map[string]func(){"the data is intact": func() { a.serves("monday") }},
		monday, "/srv/restored/1", a.agent.DataDir, packagedData)

	e.wants(0, "is served", a.replace(monday, "--yes")...)
	e.wants(3, "--yes", a.replace(tuesday)...)
	e.wants(3, "which is alive", b.replace(tuesday, "--yes")...)
	e.wants(2, "is empty", a.replace(t.TempDir(), "--yes")...)
	e.wants(2, "no such file", a.replace(tuesday+"x", "--yes")...)
	e.must(writeValue(monday+"/inner", "nested"))
	e.wants(2, "separate directory", a.replace(monday+"/inner", "--yes")...)
	e.wants(2, "separate directory", a.replace(filepath.Dir(monday), "--yes")...)
	neighbor, _ := filepath.Glob(a.agent.DataDir + "/stores/mine/active/*-0/data")
	e.wants(1, "already the directory of tenants/0", a.replace(neighbor[0], "--yes")...)
	unfinished, err := os.Create(tuesday + "/unfinished")
	e.must(err)
	e.wants(3, "the backup is in use", a.replace(tuesday, "--yes")...)
	e.must(unfinished.Close())
	e.does("cluster", "maintenance", "start", "agent-1")
	e.wants(0, "maintenance stop agent-1", a.replace(tuesday, "--dry-run")...)
	e.does("cluster", "maintenance", "stop", "agent-1")
	if n := a.interruptions.Load(); n != 1 {
		t.Errorf("shards were closed %d times for one restore", n)
	}

	// A failed check cancels a move, and leaves nothing to clean up.
	prepare := []string{"cluster", "move", "start", "tenants/1", "--to", "agent-2", "--cutover", "manual", "--wait"}
	e.does(prepare...)
	e.wants(3, "the value is corrupt", a.replace(a.backup("corrupt"), "--yes")...)
	a.serves("monday")
	e.says("no quarantined copies", "cluster", "partition", "copies")

	// A restore can be undone, and the result moves.
	e.does(prepare...)
	out := e.wants(0, "is kept in "+monday, a.replace(tuesday, "--yes")...)
	a.serves("tuesday")
	e.must(errors.Join(os.Rename(tuesday, tuesday+".bad"), writeValue(tuesday, "another backup at the same path")))
	e.does(a.replace(tuesday, "--yes")...)
	a.serves("another backup at the same path")
	retained := regexp.MustCompile(`kept in (\S+)`).FindStringSubmatch(out)[1]
	e.wants(3, "cp -a", a.replace(retained+"/inner", "--yes")...)
	e.wants(3, "cp -a", "store", "replace", "tenants/0", "--node", "agent-1", "--dir", retained, "--yes")
	e.does(a.replace(retained, "--yes")...)
	a.serves("monday")
	e.set(&settings{ReclaimAdoptedAfter: durationpb.New(time.Hour)})
	e.move("tenants", 1, "agent-2")
	b.serves("monday")

	// Restored controllers choose the shard's backup, and all older copies stay.
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	e.does("cluster", "snapshot", "save", snapshot)
	e.does(b.replace(b.backup("friday"), "--yes")...)
	e.loseControllers()
	e.restore(snapshot)
	e.confirmed("tenants")
	b.serves("friday")
	e.says(tuesday, "cluster", "partition", "copies")
	e.says(monday, "cluster", "partition", "copies")
	b.listedCopy("quarantined")
}

func TestAnInterruptedRestoreReopensTheShard(t *testing.T) {
	t.Parallel()
	e, a, _ := withValueShards(t)
	backup, leader := a.backup("restored"), e.cluster.Controllers[0]

	cli, _ := a.beginRestore(backup)
	e.must(cli.Kill())
	a.serves("initial")

	a.beginRestore(backup)
	e.must(a.agent.Kill())
	e.starts(a.agent)
	a.serves("initial")
	e.says("OK", "cluster", "status")

	_, resume := a.beginRestore(backup)
	a.refuses.Store(true)
	resume()
	e.statusDetails("restart the driver")
	a.refuses.Store(false)
	a.serves("initial")

	cli, _ = a.beginRestore(backup)
	e.must(errors.Join(leader.Kill(), cli.Kill()))
	e.until("the shard reopens without controllers", func() error {
		got, _ := a.driver.served.Load("tenants/1")
		return harness.Check(got == "initial", "got %v", got)
	})
	e.starts(leader)
	e.says("OK", "cluster", "status")
	a.serves("initial")
	if n := a.interruptions.Load(); n != 4 {
		t.Errorf("shards were closed %d times for four restores", n)
	}

	a.nextCheck.Store(new(make(chan struct{})))
	e.wants(3, "has not checked the backup in time", a.replace(backup, "--yes", "--timeout", "10s")...)
	a.serves("initial")

	a.beginRestore(backup)
	e.must(a.server.Close())
	a.startDriver()
	a.serves("initial")

	_, resume = a.beginRestore(backup)
	e.statusDetails(`"store replace" checks ` + backup)
	resume()
	e.wants(0, "is served", a.replace(backup, "--yes")...)
	a.serves("restored")
}

func TestTheCopyOfALostSourceReplacesItsShard(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"staged", "quarantined"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			e, a, b := withValueShards(t)
			e.does(a.replace(a.backup("copied"), "--yes")...)
			e.does("cluster", "move", "start", "tenants/1", "--to", "agent-2", "--cutover", "manual", "--wait")
			e.must(a.agent.Kill())
			e.nodeIs("agent-1", planev1.NodeStatus_NODE_STATUS_DEAD)
			if place == "quarantined" {
				e.does("cluster", "move", "cancel", "tenants/1")
				e.wants(0, "power it off", "cluster", "members", "forget", "agent-1", "--dry-run")
				e.wants(3, "power it off", "cluster", "members", "forget", "agent-1")
				e.wants(0, "power it off", "cluster", "members", "forget", "agent-1", "--accept-loss")
				b.serves("initial")
			}
			dir := b.listedCopy(place)
			e.wants(3, "the value is corrupt", b.replace(b.backup("corrupt"), "--yes")...)
			e.does(b.replace(dir, "--yes", "--timeout", "1m")...)
			e.wants(0, "is served", b.replace(dir, "--yes")...)
			b.serves("copied")
			e.must(b.agent.Kill())
			e.starts(b.agent)
			c := e.valueHost("agent-3")
			if place == "quarantined" {
				e.until("the empty copy is discarded", func() error {
					out, code := e.cli("cluster", "partition", "discard", "tenants/1", "--from", "agent-2", "--yes")
					return harness.Check(code == 0, "%s", out)
				})
			}
			e.does("cluster", "decommission", "agent-2", "--wait", "--yes", "--timeout", "1m")
			c.serves("copied")
		})
	}
}

func TestAWipedHostReceivesItsFormerShards(t *testing.T) {
	t.Parallel()
	e, a, b := withValueShards(t)
	for range 2 {
		e.must(a.agent.Kill())
		e.starts(a.agent)
	}
	b.refuses.Store(true)
	e.does("cluster", "decommission", "agent-1", "--yes")
	e.says("2 blocked", "cluster", "status")
	e.statusDetails("the engine is busy")
	b.refuses.Store(false)
	e.does("cluster", "decommission", "agent-1", "--wait", "--yes", "--timeout", "1m")

	e.must(errors.Join(a.agent.Kill(), os.RemoveAll(a.agent.DataDir)))
	e.starts(a.agent)
	a.awaitStore()
	e.move("tenants", 1, "agent-1")
	a.serves("initial")

	// The agent has recorded the driver's numbers, so its restart closes nothing.
	e.must(a.agent.Kill())
	e.starts(a.agent)
	e.move("tenants", 1, "agent-2")
	if n := a.interruptions.Load(); n != 0 {
		t.Errorf("served shards were closed %d times", n)
	}
}
