package nodeagent

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestCrashesAreCounted(t *testing.T) {
	fs := vfs.NewCrashableMem()
	for i, process := range []struct {
		want    uint32
		runs    time.Duration
		crashes bool
	}{
		{0, time.Second, false}, {0, time.Second, true}, {1, time.Minute, true}, {2, time.Second, true},
		{3, 2 * stableAfter, true}, {1, time.Second, true}, {2, time.Second, false}, {0, time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			db := openDB(t, fs, "/data")
			defer closeDB(t, db)
			var count crashCount
			must.OK(t, count.load(db))
			if got := count.recent.Load(); got != process.want {
				t.Errorf("process %d reports %d crashes, want %d", i, got, process.want)
			}
			ctx, stop := context.WithCancel(t.Context())
			time.AfterFunc(process.runs, func() {
				if process.crashes {
					fs = fs.CrashClone(vfs.CrashCloneCfg{})
				}
				stop()
			})
			count.run(ctx, func() error { return nil }, zap.NewNop())
		})
	}
}
