package cluster_test

import (
	"os/exec"
	"sync"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// The disk holds neither the agent's data directory nor its stores.
func TestHungDiskOfAChosenDirectoryIsReported(t *testing.T) {
	t.Parallel()
	disk := mounts.NewExt4(t)
	e := start(t, 1, 0, patient...)
	l, dir := e.adoptLines(), disk.Dir+"/main"
	e.does(moveDB("node-2", "--dir", dir, "--wait")...)
	l.servedAt("node-2", dir)
	e.must(exec.Command("fsfreeze", "--freeze", disk.Dir).Run())
	thaw := sync.OnceFunc(func() { e.must(exec.Command("fsfreeze", "--unfreeze", disk.Dir).Run()) })
	defer thaw()
	stalled := e.problem("disk_stalled", disk.Dir)
	thaw()
	stalled.resolved()
	// The dry run reports a blocker, because both nodes of this test share a host, where the directory is taken.
	e.wants(3, "dry run: 1 move", e.advice(stalled.next())...)
}
