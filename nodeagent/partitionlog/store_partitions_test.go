package partitionlog

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestListedSizeFollowsTheLog(t *testing.T) {
	s := must.Get(Open(Options{Dir: "/data", FS: vfs.NewMem(), RetentionInterval: -1}))
	defer func() { must.OK(t, s.Shutdown()) }()
	p := cluster.PartitionID{Topic: 1}
	must.OK(t, s.Create(p, 1))
	for range 2 {
		must.OK(t, s.Open(p, 1))
		l := must.Get(s.Log(p))
		check := func(step string, empty bool) {
			t.Helper()
			if c := must.Get(s.Copies())[0]; c.Bytes != l.Size() || c.HWM != l.HWM() || empty != (c.Bytes == 0) {
				t.Errorf("after %s, the list has %+v, and the log %d bytes and HWM %d", step, c, l.Size(), l.HWM())
			}
		}
		l.SetRetention(time.Hour)
		check("opening", true)
		must.Get(l.Append(t.Context(), []store.Record{{Time: 1, Value: []byte("old")}}))
		check("an append", false)
		must.OK(t, s.EnforceRetention())
		check("expiry", true)
		must.OK(t, s.Close(p))
	}
}
