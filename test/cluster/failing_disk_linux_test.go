package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// These tests run the commands of the runbook for a failing disk.

const (
	failingDiskPage = "docs/runbooks/read-only-disk.md"
	// paddedSize is the size of a padded record's value, so a bad block touches at most perBlock records.
	paddedSize = 500
	perBlock   = mounts.BlockSize/paddedSize + 2
	// fewReads is how often a rescue may read each bad block.
	fewReads = 10
)

// rescueScript returns the page's first sh block that contains text. pairs lists a text of the page and its substitute.
func rescueScript(t testing.TB, text string, pairs ...string) string {
	t.Helper()
	page := string(must.Get(os.ReadFile("../../" + failingDiskPage)))
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(page, -1) {
		if strings.Contains(block[1], text) {
			return strings.NewReplacer(pairs...).Replace(block[1])
		}
	}
	t.Fatalf("the page has no commands with %q", text)
	return ""
}

func inBash(t testing.TB, args ...string) string {
	t.Helper()
	out, err := exec.Command("bash", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

// rescueFiles copies a directory as the page says, and returns the copy and the output.
func rescueFiles(t testing.TB, dir string) (rescued, out string) {
	t.Helper()
	rescued = filepath.Join(t.TempDir(), "rescued")
	return rescued, inBash(t, "-c",
		rescueScript(t, "rescue()", "/var/lib/naradctl-plane", dir, "/mnt/new/naradctl-plane", rescued))
}

// administer runs a script whose commands reach the cluster, and must all succeed.
func (e *env) administer(script string) string {
	e.Helper()
	return inBash(e, "-ec", fmt.Sprintf("naradctl-plane() { %s \"$@\" %s; }\n%s", binaries.release,
		strings.Join(e.cluster.Reach(e.cluster.ControllerAddresses()...), " "), script))
}

// producePadded appends distinct records to the topic orders.
func (e *env) producePadded(count int, flags ...string) {
	e.Helper()
	e.administer(fmt.Sprintf("seq -f %%0%d.0f %d | naradctl-plane produce orders %s", paddedSize, count,
		strings.Join(flags, " ")))
}

// hasPadded waits until the topic orders has all records of producePadded, except at most lost of them.
func (e *env) hasPadded(count, lost int) {
	e.Helper()
	e.until("the records are back", func() error {
		out, _ := e.cli("topic", "peek", "orders", "--max", fmt.Sprint(2*count), "--format", "%v")
		found := map[string]bool{}
		for line := range strings.SplitSeq(out, "\n") {
			found[line] = true
		}
		missing := 0
		for i := range count {
			if !found[fmt.Sprintf("%0*d", paddedSize, i+1)] {
				missing++
			}
		}
		return harness.Check(missing <= lost, "%d of %d are missing", missing, count)
	})
}

func firstMatch(t testing.TB, pattern string) string {
	t.Helper()
	found, _ := filepath.Glob(pattern)
	if len(found) == 0 {
		t.Fatalf("nothing matches %s", pattern)
	}
	return found[0]
}

const anySegment = "/store/partitions/*/0/*.log"

// startOnDisk returns a cluster without agents, in which the given agent will have its data directory on disk.
func startOnDisk(t *testing.T, disk *mounts.Failing, agent string, secured bool) *env {
	need.Programs(t, "ddrescue")
	return startWith(t, 1, 0, func(o *harness.Options) {
		o.ControllerArgs = append(o.ControllerArgs, patient...)
		o.AgentArgs = append(o.AgentArgs, "--min-disk-free", "1MiB")
		o.Place, o.Secured = placeIn(agent, filepath.Join(disk.Dir, "agent")), secured
	})
}

func TestRescueLosesOnlyTheBadBlocks(t *testing.T) {
	t.Parallel()
	need.Programs(t, "ddrescue", "setfacl")
	disk := mounts.NewFailing(t)
	dir, size := filepath.Join(disk.Dir, "data"), int64(3<<20+123)
	bad := map[string]int64{"first": 0, "sub/- a name": 1 << 20, "last": 3 << 20, "unsynced": 2 << 20}
	want := map[string][]byte{}
	must.OK(t, os.MkdirAll(dir+"/sub", 0o750))
	for _, name := range []string{"first", "sub/- a name", "last", "unsynced", "intact"} {
		path := filepath.Join(dir, name)
		want[name] = bytes.Repeat([]byte(name), int(size))[:size]
		must.OK(t, errors.Join(os.WriteFile(path, want[name], 0o600), os.Chown(path, 123, 456),
			syscall.Setxattr(path, "user.note", []byte(name), 0)))
		inBash(t, "-ec", `setfacl -m u:789:r "$0"; chmod u+s "$0"; ln "$0" "$0.hard"; ln -s "$0" "$0.soft"`, path)
	}
	for name, at := range bad {
		disk.Spoil(filepath.Join(dir, name), at)
		clear(want[name][at:min(size, at+mounts.BlockSize)])
	}
	for _, name := range []string{"unsynced", "intact"} {
		inBash(t, "-c", `printf %9000s >>"$0"`, filepath.Join(dir, name))
		want[name] = append(want[name], bytes.Repeat([]byte(" "), 9000)...)
	}
	disk.Abort()

	rescued, out := rescueFiles(t, dir)
	for name, data := range want {
		path := filepath.Join(rescued, name)
		if got := must.Get(os.ReadFile(path)); !bytes.Equal(got, data) {
			t.Errorf("%s differs outside its bad block, and has %d zeros", name, bytes.Count(got, []byte{0}))
		}
		if _, damaged := bad[name]; strings.Contains(out, "DAMAGED: "+filepath.Join(dir, name)) != damaged {
			t.Errorf("%s is reported wrongly:\n%s", name, out)
		}
		note := make([]byte, len(name))
		if _, err := syscall.Getxattr(path, "user.note", note); err != nil || string(note) != name {
			t.Errorf("%s has the attribute %q: %v", name, note, err)
		}
	}
	const describe = `cd "$0"; find . ! -type d -printf '%p %y %U %G %m %n %s %T@ %l\n' | sort
		find . ! -type l | sort | xargs -d '\n' getfacl`
	if before, after := inBash(t, "-c", describe, dir), inBash(t, "-c", describe, rescued); before != after {
		t.Errorf("the original has\n%s\nthe copy has\n%s", before, after)
	}
	if n := disk.FailedReads(); n > fewReads*len(bad) || !strings.Contains(out, "rescued "+dir) {
		t.Errorf("after %d failed reads:\n%s", n, out)
	}
}

func TestRunbookForALogWithBadBlocks(t *testing.T) {
	t.Parallel()
	const records = 10000
	disk := mounts.NewFailing(t)
	e := startOnDisk(t, disk, "agent-2", false)
	agent := must.Get(e.cluster.AddAgent(e.ctx, "agent-2"))
	e.topic("orders", 1)
	e.producePadded(records)
	disk.Abort()
	var rescued string
	e.replay("read-only-disk", map[string]func(){
		"the agent on node-2 is stopped, and its directory is copied": func() {
			e.must(agent.Stop(time.Minute))
			e.must(agent.Start())
			e.says("stop its agent, so that you can copy", "cluster", "status")
			e.says("has sent no heartbeat", "cluster", "status")
			e.says("help: "+failingDiskPage, "cluster", "status")
			e.must(agent.Stop(time.Minute))
			disk.Unmount()
			disk.Mount()
			segment := firstMatch(t, agent.DataDir+anySegment)
			disk.Spoil(segment, 1<<20)
			disk.Spoil(segment, 3<<20)
			disk.Abort()
			var out string
			rescued, out = rescueFiles(t, agent.DataDir)
			if n := disk.FailedReads(); n > 2*fewReads || !strings.Contains(out, "DAMAGED: "+segment) {
				t.Errorf("after %d failed reads:\n%s", n, out)
			}
		},
		"the agent runs on the copy": func() {
			agent.Args = append(agent.Args, "--data-dir", rescued)
			e.starts(agent)
		},
	}, agent.DataDir, "/var/lib/naradctl-plane/agent", "orders/0", "orders/1", "is down", "refuses writes",
		"orders refuses", "orders/1 refuses", "orders is down", "orders/1 refuses writes")
	e.hasPadded(records, 2*perBlock)
}

// importValue makes dir, with a value, the only shard of the topic users.
func (h *valueHost) importValue(dir, value string) {
	list := filepath.Join(h.e.TempDir(), "shards")
	h.e.must(errors.Join(writeValue(dir, value), os.WriteFile(list, []byte("0 "+h.agent.Name+" "+dir), 0o600)))
	h.e.does("store", "adopt", "users", "--store", "mine", "--shards", list)
}

func (h *valueHost) servesPartition(name, want string) {
	h.e.Helper()
	h.e.until(name+" is served", func() error {
		got, _ := h.driver.served.Load(name)
		return harness.Check(got == want, "got %v", got)
	})
}

func TestRunbookForTheDiskOfADeadHost(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	const records = 5000
	disk := mounts.NewFailing(t)
	e := startOnDisk(t, disk, "node-2", true)
	dead := e.valueHost("node-2")
	e.topic("orders", 1)
	e.does("topic", "create", "tenants", "--partitions", "1", "--store", "mine", "--balance", "off")
	dead.importValue(disk.Dir+"/srv/users/0", "imported")
	e.producePadded(records)
	healthy := e.valueHost("node-3")
	e.must(errors.Join(dead.agent.Kill(), dead.server.Close()))
	e.does("cluster", "rebalance", "resume")
	segment := firstMatch(t, dead.agent.DataDir+anySegment)
	disk.Spoil(segment, 1<<20)
	disk.Unmount()

	target := t.TempDir()
	t.Cleanup(func() { _ = syscall.Unmount(target+"/disk", syscall.MNT_DETACH) })
	out := inBash(t, "-c", rescueScript(t, "disk.img", "/mnt/new", target, "/dev/sdb1", disk.Device()))
	if n := disk.FailedReads(); n > fewReads || !strings.Contains(out, strings.TrimPrefix(segment, disk.Dir)) {
		t.Errorf("after %d failed reads:\n%s", n, out)
	}

	e.must(recordAnotherMachine(t, target+"/disk/agent/stores/mine", 2))
	second := &valueHost{e: e, socket: filepath.Join(stores.ShortDir(e), "driver")}
	second.startDriver()
	t.Cleanup(func() { e.must(second.server.Close()) })
	host, _, _ := net.SplitHostPort(healthy.agent.Address)
	_, port, _ := net.SplitHostPort(harness.FreeAddress())
	address, certificates := net.JoinHostPort(host, port), e.cluster.TLSDir("node-3")
	e.does("cluster", "access", "admit", "node-2", "--host", host)
	agent := dead.agent
	agent.Address, agent.Listen = address, address
	agent.Args = append(strings.Fields(rescueScript(t, "agent --node-id", "\\\n", "", "node-3:7501", address,
		":7501", address, "node-1:7400,node-3:7400", e.cluster.Controllers[0].Address,
		"/mnt/new/disk/var/lib/naradctl-plane", target+"/disk",
		"kv=unix:/run/kv/rescue.sock", "mine=unix:"+second.socket, "/etc/naradctl-plane/tls", certificates,
		"ca.crt", "ca.pem", "host.crt", "cert.pem", "host.key", "key.pem"))[1:], e.cluster.AgentArgs...)
	e.starts(agent)
	second.servesPartition("tenants/0", "initial")
	e.says("runs on another machine", "cluster", "status")
	e.wants(0, "repaired orders/0", "cluster", "partition", "repair", "orders/0", "--accept-loss")
	e.administer(rescueScript(t, "decommission", "/mnt/new", target, "--wait", "--wait --timeout 30s"))
	healthy.servesPartition("users/0", "imported")
	healthy.servesPartition("tenants/0", "initial")
	e.hasPadded(records, perBlock)
}

func TestRunbookForADamagedAgentDatabase(t *testing.T) {
	t.Parallel()
	const records = 1000
	e := start(t, 1, 0, patient...)
	h := e.valueHost("node-2")
	e.topic("orders", 1)
	e.does("topic", "create", "tenants", "--partitions", "1", "--store", "mine", "--balance", "off")
	h.importValue(filepath.Join(t.TempDir(), "shard"), "imported")
	e.producePadded(records)
	e.restartAgent("node-2") // turns the write-ahead log into a table
	e.must(h.agent.Kill())
	table := firstMatch(t, h.agent.DataDir+"/agentdb/*.sst")
	e.must(os.WriteFile(table, make([]byte, must.Get(os.Stat(table)).Size()), 0o600))
	e.must(h.agent.Start())
	status := e.says("help: "+failingDiskPage+"#the-agent-database-is-damaged", "cluster", "status")
	if !strings.Contains(status, table) || strings.Contains(status, "systemctl restart") {
		t.Errorf("the status is\n%s", status)
	}

	e.must(h.agent.Stop(time.Minute))
	e.nodeIs("node-2", planev1.NodeStatus_NODE_STATUS_DEAD)
	inBash(t, "-c", rescueScript(t, "agentdb.damaged", "/var/lib/naradctl-plane/agent", h.agent.DataDir))
	h.agent.Name, h.agent.Args = "node-2b", append(h.agent.Args, "--node-id", "node-2b")
	e.starts(h.agent)
	for name, value := range map[string]string{"users/0": "imported", "tenants/0": "initial"} {
		listed := e.says("store replace "+name, "cluster", "partition", "copies")
		dir := regexp.MustCompile(`(?m)^` + name + ` .* (/\S+)$`).FindStringSubmatch(listed)[1]
		e.administer(rescueScript(t, "DIRECTORY", "users/0", name, "DIRECTORY", dir))
		h.servesPartition(name, value)
	}
	e.administer(rescueScript(t, "members forget", "orders/1", "orders/0"))
	e.hasPadded(records, 0)
}

// The queue is larger than the database's cache, so its delivery reads the disk.
func TestAgentWhoseDatabaseFailsHandsItsPartitionsOff(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	disk := mounts.NewFailing(t)
	e := startOnDisk(t, disk, "agent-2", false)
	owner := must.Get(e.cluster.AddAgent(e.ctx, "agent-1"))
	e.does("topic", "create", "queued", "--partitions", "1", "--balance", "off")
	e.must(e.cluster.API.AwaitOpen(e.ctx, "queued"))
	agent := must.Get(e.cluster.AddAgent(e.ctx, "agent-2"))
	e.topic("orders", 1)
	e.moved("orders", 0, "agent-2")
	e.producePadded(100)
	e.must(owner.Kill())
	e.administer("head -c 24M /dev/urandom | base64 -w 65536 | naradctl-plane produce queued --agent " + agent.Address)
	e.restartAgent("agent-2")
	for _, table := range must.Get(filepath.Glob(agent.DataDir + "/agentdb/*.sst")) {
		if size := must.Get(os.Stat(table)).Size(); size > 1<<20 {
			disk.Spoil(table, size/2)
		}
	}
	e.starts(owner)
	status := e.says("help: "+failingDiskPage+"#the-agent-database-is-damaged", "cluster", "status")
	if !strings.Contains(status, "input/output error") || !strings.Contains(status, "keep its agent running") {
		t.Errorf("the status is\n%s", status)
	}
	e.does("cluster", "rebalance", "resume")
	e.does("cluster", "decommission", "agent-2", "--yes")
	e.moved("orders", 0, "agent-1")
	e.hasPadded(100, 0)
	if n := disk.FailedReads(); n > 3*fewReads {
		t.Errorf("%d reads have failed", n)
	}
	disk.Heal()
	e.until("the node has left", func() error { return harness.Check(!agent.Running(), "its agent runs") })
}
