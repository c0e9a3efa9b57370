package cluster_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/host/machineid"
	"github.com/naradctl/naradctl-plane/test/linestore"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

var firstShard = driver.Partition{Name: "users/0"}

// twoShardsOnOneNode imports two shards on node-1, with balancing paused.
func twoShardsOnOneNode(t *testing.T) *shardHosts {
	h := start(t, 1, 0, patient...).shardHosts(2)
	id, _ := fstree.IDOf(h.dir(0))
	need.BirthTime(t, id.Born)
	h.pause()
	h.does(h.adopt("users", "0 node-1 @0\n1 node-1 @1")...)
	h.servedBy("node-1", "node-1")
	return h
}

// reboot changes node-1's host while its agent is down and its first shard is closed.
func (h *shardHosts) reboot(change func() error) {
	h.Helper()
	agent := h.cluster.Process("node-1")
	h.must(errors.Join(agent.Kill(), h.stores["node-1"].Close(h.ctx, firstShard), change()))
	h.starts(agent)
}

func (h *shardHosts) firstShardHas(node, key string) {
	h.Helper()
	h.until(node+" serves "+key, func() error { return h.stores[node].Read(h.ctx, firstShard, key) })
}

func TestDrainWaitsForTheDiskOfAnImportedShard(t *testing.T) {
	t.Parallel()
	for _, remedy := range []string{"mount the disk", "accept the older files"} {
		t.Run(remedy, func(t *testing.T) {
			t.Parallel()
			h := twoShardsOnOneNode(t)
			dir, original, larger := h.dir(0), filepath.Join(h.top, "original"), filepath.Join(h.top, "larger")
			h.reboot(func() error { return errors.Join(os.Rename(dir, original), os.CopyFS(dir, os.DirFS(original))) })
			h.firstShardHas("node-1", "key-0")
			h.must(h.stores["node-1"].Write(h.ctx, firstShard, "on the larger disk"))
			h.says("files replaced", "cluster", "events")

			h.reboot(func() error { return errors.Join(os.Rename(dir, larger), os.Rename(original, dir)) })
			problem := h.problem("open_failed", dir+" is older than the directory that was last served")
			h.does("cluster", "rebalance", "resume")
			h.does("cluster", "decommission", "node-1", "--yes")
			h.moved("users", 1, "node-2")
			h.finding("waits until the right disk is mounted")
			h.must(harness.Check(h.read("node-1", 0) != nil, "the outdated shard is served"))

			key := "on the larger disk"
			if next := problem.next(); remedy == "mount the disk" {
				h.must(errors.Join(os.Rename(dir, original), os.Rename(larger, dir)))
			} else {
				h.does(append(h.advice(next, " DIRECTORY", ""), dir, "--yes")...) // the path has a space
				key = "key-0"
			}
			last := h.wants(0, "has left the cluster", "cluster", "decommission", "node-1", "--yes", "--wait")
			h.mentions(last, "warning: on node-1, other files than before are served", "users/0 in "+dir)
			problem.resolved()
			h.firstShardHas("node-2", key)
		})
	}
}

// recordAnotherMachine changes the machine in the records of a store's active copies, as if its disk came from another
// host. count is the number of copies.
func recordAnotherMachine(t *testing.T, store string, count int) error {
	machine := machineid.Read()
	need.Available(t, "a machine ID", harness.Check(machine != "", "/etc/machine-id has none"))
	records, err := filepath.Glob(store + "/active/*/copy.json")
	for _, path := range records {
		text, readErr := os.ReadFile(path)
		err = errors.Join(err, readErr, harness.Check(bytes.Contains(text, []byte(machine)), "%s", text),
			os.WriteFile(path, bytes.ReplaceAll(text, []byte(machine), []byte("dead host")), 0o600))
	}
	return errors.Join(err, harness.Check(len(records) == count, "records in %s: %v", store, records))
}

func TestDiskInAnotherHostLeavesThatHostsFilesAlone(t *testing.T) {
	t.Parallel()
	h := twoShardsOnOneNode(t)
	dir, mounted := h.dir(0), filepath.Join(h.top, "dead-disk")
	unrelated := filepath.Join(dir, linestore.DataFile)
	h.reboot(func() error {
		return errors.Join(recordAnotherMachine(t, h.cluster.Process("node-1").DataDir+"/stores/lines", 2),
			os.Rename(dir, mounted), os.Mkdir(dir, 0o700), os.WriteFile(unrelated, []byte("unrelated\n"), 0o600))
	})
	problem := h.problem("open_failed", "runs on another machine")
	h.must(h.read("node-1", 1)) // its directory matches
	h.follow(problem.next()+" --yes", "DIRECTORY", mounted)
	problem.resolved()

	h.does("cluster", "rebalance", "resume")
	last := h.wants(0, "has left the cluster", "cluster", "decommission", "node-1", "--yes", "--wait")
	h.servedBy("node-2", "node-2")
	text, err := os.ReadFile(unrelated)
	h.must(harness.Check(string(text) == "unrelated\n", "the host's own file has %q: %v", text, err))
	_, deletable, _ := strings.Cut(last, "old copies remain in")
	h.must(harness.Check(!strings.Contains(deletable, dir), "the host's own directory is an old copy:\n%s", last))
}
