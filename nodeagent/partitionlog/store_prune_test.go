package partitionlog

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestPruneRemovesOnlyWhatHoldsNoCopy(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openStore(t, fs, 1<<20)
	kept, gone := cluster.PartitionID{Topic: 1}, cluster.PartitionID{Topic: 1, Index: 1}
	for _, p := range []cluster.PartitionID{kept, gone} {
		must.OK(t, s.Create(p, 7))
		must.OK(t, s.Quarantine(p, 7))
	}
	remaining := func(slots int, dirs ...string) {
		t.Helper()
		s.Prune()
		if got := len(s.allStates()); got != slots {
			t.Errorf("%d slots remain, want %d", got, slots)
		}
		for _, dir := range dirs {
			if _, err := fs.Stat(dir); !notExist(err) {
				t.Errorf("%s remains: %v", dir, err)
			}
		}
	}
	must.OK(t, s.Delete(gone, store.Quarantined, 7))
	remaining(1, s.placeDir(quarantineName, gone))
	must.OK(t, s.Delete(kept, store.Quarantined, 7))
	remaining(0, fs.PathDir(s.placeDir(quarantineName, kept)), fs.PathDir(s.activeDir(kept)))

	// The topic's directory must be made durable again.
	must.OK(t, s.Create(kept, 8))
	copies, err := openStore(t, fs.CrashClone(vfs.CrashCloneCfg{}), 1<<20).Copies()
	if err != nil || len(copies) != 1 || copies[0].Identity != 8 {
		t.Errorf("after a power cut: %v, %v", copies, err)
	}
}
