package nodeagent

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The owner's copy is never listed as retained, and a copy that may hold unique records is marked as kept.
func TestRetainedCopyReasons(t *testing.T) {
	flipped, forced := &cluster.Outcome{Kind: cluster.OutcomeFlipped, Destination: "other"}, &cluster.Outcome{
		Kind: cluster.OutcomeForced, Destination: "other",
	}
	for _, tt := range []struct {
		name   string
		in     Situation
		copy   store.Copy
		marker transfer.Marker
		move   *cluster.Outcome
		want   string
		kept   bool
	}{
		{"the owner's", Situation{Assignment: mine(3, true)}, activeCopy(7, true), transfer.Marker{}, nil, "", false},
		{"staged", Situation{Assignment: theirs(3)}, aside(store.Staged, 9), transfer.Marker{}, nil, "", false},
		{"installed, not flipped", Situation{Assignment: theirs(3)}, pendingCopy(9), transfer.Marker{}, nil, "", false},
		{"a deleted topic's", Situation{}, aside(store.Quarantined, 7), transfer.Marker{}, nil, "deleted", false},
		{"moved away", Situation{Assignment: theirs(3)}, activeCopy(7, false), transfer.Marker{}, flipped,
			"moved to other", false},
		{"moved back, older copy quarantined", Situation{Assignment: mine(5, true)}, aside(store.Quarantined, 7),
			transfer.Marker{}, flipped, "moved to other", false},
		{"promoted without it", Situation{Assignment: theirs(3)}, aside(store.Quarantined, 7), transfer.Marker{},
			forced, "being salvaged", false},
		{"promoted without it, damaged", Situation{Assignment: theirs(3)}, aside(store.Quarantined, 7),
			transfer.Marker{Damage: "no frame"}, forced, "no frame", true},
		{"a service's, replaced", Situation{Assignment: theirs(3), Service: true}, aside(store.Quarantined, 7),
			transfer.Marker{}, forced, "did not come from this one", true},
		{"without a record or an assignment in the view", Situation{}, activeCopy(7, false),
			transfer.Marker{}, nil, "did not come from this one", true},
		{"without a record", Situation{Assignment: theirs(3)}, activeCopy(7, false), transfer.Marker{}, nil,
			"did not come from this one", true},
		{"unconfirmed after a restore", Situation{Unknown: true}, aside(store.Quarantined, 7), transfer.Marker{},
			nil, "", false},
	} {
		tt.in.Self, tt.in.Topic = "me", tt.want != "deleted"
		why, kept := WhyAside(tt.in, tt.copy, &tt.marker, tt.move)
		if kept != tt.kept || (why == "") != (tt.want == "") || !strings.Contains(why, tt.want) {
			t.Errorf("%s: %q, kept %t", tt.name, why, kept)
		}
	}
}

// An operator cannot discard a copy that is in use, or that may be the best remaining one.
func TestI9OnlyRedundantCopiesCanBeDiscarded(t *testing.T) {
	alive, dead := &cluster.Node{ID: "other", Status: cluster.NodeAlive}, &cluster.Node{
		ID: "other", Status: cluster.NodeDead,
	}
	coming, unopened, unconfirmed := theirs(3), theirs(3), theirs(3)
	coming.Target, unopened.Opened, unconfirmed.Unconfirmed = "me", false, true
	lost := aside(store.Quarantined, 7)
	for _, tt := range []struct {
		name string
		view transfer.MoveView
		copy store.Copy
		may  bool
	}{
		{"served elsewhere", transfer.MoveView{Assignment: theirs(3), Owner: alive}, lost, true},
		{"served elsewhere, in its old place", transfer.MoveView{Assignment: theirs(3), Owner: alive},
			activeCopy(7, false), true},
		{"an older copy on the owner", transfer.MoveView{Assignment: mine(3, true), Owner: alive}, lost, true},
		{"the owner's", transfer.MoveView{Assignment: mine(3, true), Owner: alive}, activeCopy(7, true), false},
		{"the owner is dead", transfer.MoveView{Assignment: theirs(3), Owner: dead}, lost, false},
		{"the owner is gone", transfer.MoveView{Assignment: theirs(3)}, lost, false},
		{"the owner does not serve it", transfer.MoveView{Assignment: unopened, Owner: alive}, lost, false},
		{"it is moving back here", transfer.MoveView{Assignment: coming, Owner: alive}, lost, false},
		{"unconfirmed after a restore", transfer.MoveView{Assignment: unconfirmed, Owner: alive}, lost, false},
		{"staged", transfer.MoveView{Assignment: theirs(3), Owner: alive}, aside(store.Staged, 9), false},
		{"waits for its flip", transfer.MoveView{Assignment: theirs(3), Owner: alive}, pendingCopy(9), false},
		{"no topic", transfer.MoveView{}, lost, false},
	} {
		if ok, why := MayDiscard(tt.view, "me", tt.copy); ok != tt.may || ok != (why == "") {
			t.Errorf("%s: %t %q", tt.name, ok, why)
		}
	}
}
