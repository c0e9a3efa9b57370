package cluster_test

import (
	"bytes"
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// reboot restarts a process with a new boot ID, in a mount namespace of its own.
func (e *env) reboot(p *harness.Process) {
	e.Helper()
	id := filepath.Join(e.TempDir(), "boot_id")
	e.must(os.WriteFile(id, []byte(rand.Text()), 0o644))
	enter := []string{
		"--mount", "--propagation", "slave", "sh", "-ec",
		`mount --bind "$0" /proc/sys/kernel/random/boot_id; exec "$@"`, id,
	}
	need.Available(e, "a mount namespace", exec.Command("unshare", append(enter, "true")...).Run())
	p.Spawn = func(cmd *exec.Cmd) error {
		inside := exec.Command("unshare", append(enter, cmd.Args...)...)
		cmd.Path, cmd.Args = inside.Path, inside.Args
		return cmd.Start()
	}
	e.must(p.Kill())
	e.must(p.Start()) // it is not ready for producers while it is evacuated
}

// A service fills 70 % of its own disk, and its old copy is still there after the reboot.
func TestEvacuatedServiceReturnsToItsDiskAfterTheReboot(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	disk := mounts.NewExt4(t)
	l := e.adoptLinesAt(filepath.Join(disk.Dir, "main"), func(dir string) {
		space, err := diskspace.Measure(disk.Dir)
		e.must(err)
		e.must(os.WriteFile(filepath.Join(dir, "table"), bytes.Repeat([]byte("x"), int(space.Free*7/10)), 0o600))
	})
	e.does("cluster", "settings", "set", "reclaim_adopted_after=24h")
	for _, host := range l.hosts {
		host.filesOnly.Store(true)
	}
	home := e.cluster.Process("node-1")
	evacuate := []string{"cluster", "maintenance", "start", "node-1", "--evacuate", "--wait", "--timeout", "2m"}
	stop := []string{"cluster", "maintenance", "stop", "node-1", "--after-reboot", "--wait", "--timeout"}

	e.does(evacuate...)
	e.must(home.Kill())
	e.must(home.Start()) // a restart of the agent is no reboot
	e.wants(4, "the maintenance of node-1 continues", append(stop, "3s")...)
	e.reboot(home)
	e.until("the old copy counts as free space", func() error {
		m := e.members()["node-1"]
		reclaimable := func(d *planev1.Disk) bool { return d.GetReclaimableBytes() > 0 }
		return harness.Check(m.GetRebooted() && slices.ContainsFunc(m.GetDisks(), reclaimable), "it is %v", m)
	})
	e.pause()
	e.wants(0, "will return", "cluster", "maintenance", "stop", "node-1", "--after-reboot", "--timeout", "2m")
	e.says("back to "+l.dir, moveDB("node-1", "--dry-run")...)
	e.does("cluster", "rebalance", "resume")
	e.does(append(stop, "2m")...)
	l.servedAt("node-1", l.dir)
	if described := e.does("topic", "describe", "db"); strings.Contains(described, "dir "+l.dir) {
		t.Errorf("the return has changed the topic's directory: %s", described)
	}
	e.wants(0, "not in maintenance", append(stop, "2m")...)

	// The next maintenance needs a reboot of its own. After this one, the disk is not mounted.
	e.does(evacuate...)
	e.wants(4, "waiting for its host to reboot", append(stop, "2s")...)
	e.must(home.Kill())
	disk.Unmount()
	e.reboot(home)
	e.does("cluster", "maintenance", "stop", "node-1", "--after-reboot", "--timeout", "2m")
	e.says("is not mounted at "+disk.Dir, "cluster", "moves", "-o", "wide")
	e.holds(disk.Dir)
	e.must(home.Kill())
	disk.Mount()
	e.must(home.Start())
	e.does(append(stop, "2m")...)
	l.servedAt("node-1", l.dir)
	e.awaitOK()
}

// The log fills over half of its disk, so it can return only in the place of its old copy.
func TestEvacuatedLogKeepsItsOldCopyUntilItNeedsTheSpace(t *testing.T) {
	t.Parallel()
	e := startWithMarksOn(t, mounts.NewSmall(t, 64<<20).Dir, "--min-disk-free", "1MiB", "--segment-bytes", "4MiB")
	e.create("orders", 1)
	e.fill("orders", 32<<20)
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2"))
	t.Cleanup(e.cluster.KillAll)
	e.does("cluster", "maintenance", "start", "agent-1", "--evacuate", "--force", "--wait")
	e.says("kept to shorten the partition's return", "cluster", "partition", "copies")
	e.until("the old copy counts as free space", func() error {
		m := e.members()["agent-1"]
		return harness.Check(m.GetDisks()[0].GetReclaimableBytes() >= 32<<20, "it is %v", m)
	})
	e.wants(0, "returned", "cluster", "maintenance", "stop", "agent-1", "--wait", "--timeout", "2m")
	e.says("deleted early to make room for a move", "cluster", "events")
}
