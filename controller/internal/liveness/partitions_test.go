package liveness

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestWatermarksOfRemovedNodesAreDropped(t *testing.T) {
	machine, err := fsm.Open("state", fsm.Options{FS: vfs.NewMem()})
	must.OK(t, err)
	defer machine.Close()
	now := time.Now()
	for name, notice := range map[string]func(*Tracker){
		"Remove":    func(tr *Tracker) { tr.Remove("a") },
		"Sync":      func(tr *Tracker) { tr.Sync(nil, now) },
		"BeginTerm": func(tr *Tracker) { tr.BeginTerm(2, now) },
	} {
		tr := NewTracker(Config{}, machine)
		tr.Registered(cluster.Node{ID: "a"}, now)
		tr.watermarks["a"] = map[cluster.PartitionID]watermark{{Topic: 1}: {1, 42}}
		notice(tr)
		if len(tr.watermarks) != 0 {
			t.Errorf("%s leaves %v", name, tr.watermarks)
		}
	}
}
