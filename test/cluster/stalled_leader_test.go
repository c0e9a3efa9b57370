package cluster_test

import (
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

func TestLeaderWithAHungDiskIsReplaced(t *testing.T) {
	t.Parallel()
	disk, dir := mounts.NewFaulty(t)
	e := startWith(t, 3, 1, func(o *harness.Options) {
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.Place = placeIn("ctl-3", dir)
	})
	e.does("cluster", "controllers", "transfer-leader", "ctl-3")
	e.awaitOK()
	disk.Hang(true)
	defer disk.Hang(false)
	e.topic("orders", 2)
	stalled := e.problem("controller_unhealthy", "controller ctl-3: disk_stalled")
	e.does("cluster", "controllers", "remove", "ctl-3", "--force")
	stalled.resolved()
	e.topic("payments", 2)
}
