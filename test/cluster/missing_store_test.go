package cluster_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// emptyMountPoint leaves an empty directory in the place of dir, as an unmount does. The result undoes that.
func (e *env) emptyMountPoint(dir string) (mount func()) {
	e.Helper()
	e.must(errors.Join(os.Rename(dir, dir+".disk"), os.Mkdir(dir, 0o711)))
	return func() {
		e.until("the disk is back", func() error { // a running agent writes its probe to the mount point
			return errors.Join(os.RemoveAll(dir), os.Rename(dir+".disk", dir))
		})
	}
}

// giveUpStore follows a finding's advice for a lost disk.
func (p *problem) giveUpStore(agent *harness.Process) {
	p.e.Helper()
	p.e.onHost(regexp.MustCompile(`touch [^"]+`).FindString(p.GetText()))
	p.e.must(errors.Join(agent.Kill(), agent.Start()))
}

func TestI11DrainWaitsForAnUnmountedStore(t *testing.T) {
	t.Parallel()
	for _, variant := range []string{"mount it", "give it up", "while it runs", "release 0.8", "release 0.7"} {
		t.Run(variant, func(t *testing.T) {
			t.Parallel()
			e, from, _, _, old := movedFiles(t)
			disk, _, _ := strings.Cut(old, "/files/active/")
			agent, restarts := e.cluster.Process(from), variant != "while it runs"
			if restarts {
				e.must(agent.Kill())
			}
			mount := e.emptyMountPoint(disk)
			for _, unwritten := range map[string][]string{
				"release 0.8": {"store-ledger.json"}, "release 0.7": {"store-ledger.json", "store-directories.json"},
			}[variant] {
				e.must(os.Remove(filepath.Join(agent.DataDir, unwritten)))
			}
			if restarts {
				e.starts(agent)
				e.restartAgent(from)
				e.holds(disk)
			}
			e.blockedEverywhere(from, disk+"/files held copies")
			missing := e.problem("missing_store", disk)
			if variant == "give it up" {
				missing.giveUpStore(agent)
			} else if mount(); restarts {
				e.finding("is back, but was missing when the agent started")
				e.must(errors.Join(agent.Kill(), agent.Start()))
			}
			missing.resolved()
			e.leavesPermanently(from) // without its marker, the old copy would wait for an operator
		})
	}
}

func TestReplacedDiskOfAStore(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	service := e.idleService("agent-1")
	agent := e.cluster.Process("agent-1")
	e.does("topic", "create", "files", "--partitions", "1", "--store", "files")
	e.confirmed("files")
	e.must(agent.Kill())
	service.stop()
	e.emptyMountPoint(service.storesDir)
	e.starts(agent)
	missing := e.problem("missing_store", service.storesDir)
	e.create("orders", 1)
	e.numbered("orders", agent, 0, 10)
	e.hasNumbered("orders", 10)
	e.holds(service.storesDir)

	missing.giveUpStore(agent)
	e.finding("has no copy of it")
	missing.resolved()
	e.does("store", "replace", "files/0", "--node", agent.Name, "--fresh", "--yes")
	e.awaitOK()
}

func TestReplacedDiskOfTheLog(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	e.idleService("agent-1")
	e.does("topic", "create", "files", "--partitions", "1", "--store", "files")
	e.confirmed("files")
	agent := e.cluster.Process("agent-1")
	e.create("orders", 1)
	e.numbered("orders", agent, 0, 10)
	e.hasNumbered("orders", 10)
	e.must(agent.Kill())
	dir := filepath.Join(agent.DataDir, "store")
	e.emptyMountPoint(dir)
	e.starts(agent)
	missing := e.problem("missing_store", dir)
	e.says("restarted files/0", "store", "restart", "files")
	repair := []string{"cluster", "partition", "repair", "orders/0", "--accept-loss"}
	e.wants(3, "mount its disk", repair...)
	e.holds(dir)

	missing.giveUpStore(agent)
	e.finding("has no copy of it")
	missing.resolved()
	e.does(repair...)
	e.awaitOK()
}

// The owner's disk is lost, and the last copy is on a disk below the leaving node's data directory.
func TestI11LastCopyOfALogOutlivesAnUnmount(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 3)
	from, to := e.movedAndAudited("orders")
	agent := e.cluster.Process(from)
	e.must(errors.Join(e.cluster.Process(to).Kill(), agent.Kill()))
	mount := e.emptyMountPoint(filepath.Join(agent.DataDir, "store"))
	e.starts(agent)
	e.blockedEverywhere(from, "owner "+to+" is dead")
	e.does("cluster", "members", "forget", to, "--accept-loss")
	e.does("cluster", "settings", "set", "reclaim_after=1s")
	e.confirmed("orders")
	missing := e.problem("missing_store", agent.DataDir)
	mount()
	e.must(errors.Join(agent.Kill(), agent.Start()))
	missing.resolved()
	e.leavesPermanently(from)
	e.servesAll(300)
}

func TestMoveWaitsForTheDiskOfItsStagedCopy(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	_, to := e.stagedOrders()
	agent := e.cluster.Process(to)
	e.must(agent.Kill())
	dir := filepath.Join(agent.DataDir, "store")
	mount := e.emptyMountPoint(dir)
	e.starts(agent)
	e.says("held copies", "cluster", "moves", "-o", "json")
	e.holds(dir)
	mount()
	e.restartAgent(to)
	e.does("cluster", "move", "cancel", "orders/0")
	e.servesAll(300)
}
