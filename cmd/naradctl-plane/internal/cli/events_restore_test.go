package cli

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// Both restores start from the same backup, so the second restore knows none of the IDs that the first has used.
func TestFollowedEventsContinueAcrossRestores(t *testing.T) {
	address, backup := unusedAddress(t), filepath.Join(t.TempDir(), "plane.snap")
	succeeds := func(args ...string) {
		eventually(t, fmt.Sprint(args), func() bool { return run(t, "", append(args, "--addr", address)...).code == 0 })
	}
	startController := func(dir string) *process {
		return start(t, "controller", "--name", "ctl", "--listen", address, "--data-dir", dir)
	}
	controller := startController(t.TempDir())
	succeeds("cluster", "settings", "set", "max_in_flight_moves=100")
	succeeds("cluster", "snapshot", "save", backup)
	follower := start(t, "cluster", "events", "--follow", "--addr", address)
	for round := 1; round <= 3; round++ {
		if round > 1 {
			controller.end(t)
			dir := t.TempDir()
			succeeds("cluster", "snapshot", "restore", backup, "--data-dir", dir, "--name", "ctl",
				"--advertise", address)
			controller = startController(dir)
		}
		succeeds("cluster", "settings", "set", fmt.Sprint("max_in_flight_moves=", 100+round))
		eventually(t, "the follower prints the change", func() bool {
			return strings.Contains(follower.stdout.String(), fmt.Sprint("→ ", 100+round))
		})
	}
	out := follower.end(t)
	controller.end(t)
	if strings.Count(out.stdout, "from revision") != 2 || strings.Count(out.stdout, "→ 100") != 1 ||
		strings.Count(out.stderr, "the controllers were restored") != 2 {
		t.Error("want each restore and each earlier event exactly once")
	}
}
