package partitionlog

import (
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A move carries the positions that the log serves. An audit against an outdated state file would fail falsely.
func TestAuditUsesTheStateFileOnlyIfItWasSaved(t *testing.T) {
	for _, diskFull := range []bool{false, true} {
		var full atomic.Bool
		s, l := filled(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if full.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				return syscall.ENOSPC
			}
			return nil
		})), 20)
		full.Store(diskFull)
		if _, err := l.ResetGroup("g", 3, false); (err != nil) != diskFull {
			t.Fatalf("disk full %t: the reset returned %v", diskFull, err)
		}
		full.Store(false)
		must.OK(t, s.Freeze(t.Context(), l.p, store.FreezeToken{MoveID: 9, Handoff: cluster.Handoff(1)}))
		r := s.stateOf(l.p).snapshots.frozen.Load()
		if (r == nil) != diskFull || r != nil && r.Groups["g"].Offset != 3 {
			t.Errorf("disk full %t: the audit would compare with %+v", diskFull, r)
		}
	}
}
