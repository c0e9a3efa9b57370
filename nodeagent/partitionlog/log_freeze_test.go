package partitionlog

import (
	"path"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// An audit that starts after a crash reads the high watermark from the disk. It must not count a failed append, even if
// the state file could not be written.
func TestAFreezeCutsAFailedAppend(t *testing.T) {
	var syncFails, stateFails atomic.Bool
	mem := vfs.NewMem()
	s := openStore(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		isState := path.Base(op.Path) == stateName || path.Base(op.Path) == stateName+".tmp"
		if syncFails.Load() && op.Kind == errorfs.OpFileSyncData ||
			stateFails.Load() && isState && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return syscall.ENOSPC
		}
		return nil
	})), 0)
	l := openPart(t, s)
	put(t, l, rec(0))
	syncFails.Store(true)
	stateFails.Store(true)
	if _, err := l.Append(bg, []store.Record{rec(1)}); err == nil {
		t.Fatal("the append succeeded")
	}
	syncFails.Store(false)
	must.OK(t, s.Freeze(bg, part, store.FreezeToken{MoveID: 9, Handoff: 1}))
	if hwm, err := openStore(t, mem, 0).CopyHWM(bg, part, l.copyID); hwm != 1 || err != nil {
		t.Errorf("after a crash, the high watermark is %d, %v; want 1", hwm, err)
	}
	stateFails.Store(false)
}
