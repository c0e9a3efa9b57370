package partitionlog

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// OffsetAt works across segments, and with record times that are not ascending.
func TestOffsetAt(t *testing.T) {
	l := openPart(t, openStore(t, vfs.NewMem(), 100))
	for _, at := range []int64{10, 20, 15, 40, 40, 30, 60} {
		put(t, l, store.Record{Time: at, Value: make([]byte, 40)})
	}
	for _, c := range []struct {
		ms   int64
		want cluster.Offset
	}{{0, 0}, {10, 0}, {11, 1}, {20, 1}, {21, 3}, {40, 3}, {41, 6}, {60, 6}, {61, 7}} {
		if got, err := l.OffsetAt(c.ms); err != nil || got != c.want {
			t.Errorf("%d ms: offset %d, %v; want %d", c.ms, got, err, c.want)
		}
	}
}

// A moving partition without a lease must not confirm a reset, which a promoted destination would lack.
func TestI10ResetWithoutALease(t *testing.T) {
	leased := true
	s := openWith(t, Options{FS: vfs.NewMem(), Lease: func() bool { return leased }})
	l := openPart(t, s)
	s.SetOutbound(part, true)
	_, err := l.ResetGroup("g", 0, false)
	must.OK(t, err)
	leased = false
	if _, err := l.ResetGroup("g", 0, false); cluster.ReasonOf(err) != cluster.ReasonNoLeader {
		t.Errorf("got %v, want NO_LEADER", err)
	}
}

// Retention and resets may get a Log just before it is closed. They must not block on its write lock.
func TestClosedLogDoesNotBlockCallers(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 0)
	l := openPart(t, s)
	l.SetRetention(time.Hour)
	must.OK(t, s.Close(part))
	if err := l.enforceRetention(); err != nil {
		t.Error(err)
	}
	if _, err := l.ResetGroup("g", 0, false); cluster.ReasonOf(err) != cluster.ReasonNotOwner {
		t.Errorf("got %v, want NOT_OWNER", err)
	}
}
