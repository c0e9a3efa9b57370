package dataplane

import (
	"fmt"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A follower copies its parent's placeholders. Its groups are told of the gap once, even after retention removed it.
func TestGroupIsToldOfAnExpiredGap(t *testing.T) {
	f := newFollowed(t)
	n := f.nodes["f"]
	lostBy := func(group string) (out string) {
		for _, r := range n.consume(&nodev1.ConsumeRequest{Topic: "copy", Group: group}).GetLost() {
			out += fmt.Sprintf("%d-%d", r.GetFirst(), r.GetLast())
		}
		return out
	}
	lostBy("early")
	lostBy("late")
	parent, err := f.owner.store.Log(f.parent)
	f.ok(err)
	old := store.Record{Time: 1, Value: []byte("old")}
	_, err = parent.Append(t.Context(), []store.Record{old, {Time: -1}, {Time: -1}, old})
	f.ok(err)
	l, err := n.store.Log(f.child)
	f.ok(err)
	eventually.Holds(t, "the follower has the records", func() bool { return l.HWM() == 4 })
	want := lostBy("early")

	l.SetRetention(time.Hour)
	f.ok(n.store.EnforceRetention())
	if l.LogStart() != cluster.Offset(4) || want == "" {
		t.Fatalf("the log starts at %d, and the gap was reported as %q", l.LogStart(), want)
	}
	if got := lostBy("late"); got != want {
		t.Errorf("after the expiry the gap is reported as %q, want %q", got, want)
	}
	if got := lostBy("early") + lostBy("late") + lostBy("new"); got != "" {
		t.Errorf("reported again: %s", got)
	}
}
