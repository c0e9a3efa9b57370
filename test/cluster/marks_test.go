package cluster_test

import (
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// keepDiskMarks keeps the default high_disk_percent, and puts the cluster on an empty file system, because the host's
// own disk may be above the mark.
func keepDiskMarks(t *testing.T, o *harness.Options) {
	t.Helper()
	o.KeepDiskMarks, o.Dir = true, mounts.NewSmall(t, 8<<30).Dir
}

// startWithMarksOn is startOn with keepDiskMarks.
func startWithMarksOn(t *testing.T, dir string, agentArgs ...string) *env {
	return startWith(t, 1, 1, func(o *harness.Options) {
		keepDiskMarks(t, o)
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.AgentArgs = slices.Concat(o.AgentArgs, agentArgs)
		o.Place = placeIn("agent-1", dir)
	})
}
