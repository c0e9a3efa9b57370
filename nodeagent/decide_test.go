package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func pid(topic cluster.TopicID, index uint32) cluster.PartitionID {
	return cluster.PartitionID{Topic: topic, Index: index}
}

// mine returns an assignment of partition 7/0 to this node.
func mine(epoch cluster.Epoch, opened bool) *cluster.Assignment {
	return &cluster.Assignment{Partition: pid(7, 0), Owner: "me", Epoch: epoch, OwnerEpoch: epoch, Opened: opened}
}

func theirs(epoch cluster.Epoch) *cluster.Assignment {
	return &cluster.Assignment{Partition: pid(7, 0), Owner: "other", Epoch: epoch, OwnerEpoch: epoch, Opened: true}
}

// movingAway is mine with an outbound move that started at a later epoch.
func movingAway(owner, epoch cluster.Epoch) *cluster.Assignment {
	a := mine(owner, true)
	a.Epoch, a.Target, a.MoveID = epoch, "other", 9
	return a
}

func activeCopy(id store.Identity, open bool) store.Copy {
	return store.Copy{Partition: pid(7, 0), Place: store.Active, Identity: id, Open: open}
}

func endedCopy(id store.Identity) store.Copy {
	c := activeCopy(id, true)
	c.Ended = true
	return c
}

func pendingCopy(move cluster.MoveID) store.Copy {
	return store.Copy{
		Partition: pid(7, 0), Place: store.Active, Identity: store.Identity(move),
		Pending: &store.Pending{MoveID: move, Handoff: 1},
	}
}

func ids(id ...store.Identity) []store.Identity { return id }

func aside(place store.Place, id store.Identity) store.Copy {
	return store.Copy{Partition: pid(7, 0), Place: place, Identity: id}
}

func TestDecide(t *testing.T) {
	copies := func(c ...store.Copy) []store.Copy { return c }
	tests := []struct {
		name string
		in   Situation
		want string
		gone bool
	}{
		{"initial placement", Situation{Assignment: mine(1, false)}, "create identity=7; open epoch=1; report epoch=1",
			false},
		{"initial placement, crashed before opening", Situation{
			Assignment: mine(1, false), Copies: copies(activeCopy(7, false)),
		}, "open epoch=1; report epoch=1", false},
		{"initial placement, report lost", Situation{
			Assignment: mine(1, false), Copies: copies(activeCopy(7, true)), OpenEpoch: 1,
		}, "report epoch=1", false},
		{"served already", Situation{Assignment: mine(3, true), Copies: copies(activeCopy(7, true)), OpenEpoch: 3}, "",
			false},
		{"a target was set, receipts stay good", Situation{
			Assignment: movingAway(3, 4), Copies: copies(activeCopy(7, true)), OpenEpoch: 3,
		}, "", false},
		{"restart with a target set", Situation{Assignment: movingAway(3, 4), Copies: copies(activeCopy(7, false))},
			"open epoch=3", false},
		{"lost and won again", Situation{Assignment: mine(4, true), Copies: copies(activeCopy(7, true)), OpenEpoch: 3},
			"open epoch=4", false},
		{"its service has exited", Situation{Assignment: mine(3, true), Copies: copies(endedCopy(7)), OpenEpoch: 3},
			"reopen epoch=3", false},
		{"its service has exited while it is copied away", Situation{
			Assignment: movingAway(3, 4), Marked: ids(7), Copies: copies(endedCopy(7)), OpenEpoch: 3,
		}, "reopen epoch=3", false},
		{"another node's, whose service has exited here", Situation{
			Assignment: theirs(5), Copies: copies(endedCopy(7)), OpenEpoch: 4,
		}, "close", false},
		{"restart", Situation{Assignment: mine(4, true), Copies: copies(activeCopy(9, false))}, "open epoch=4", false},
		{"I9 a lost copy is not replaced by an empty one", Situation{Assignment: mine(4, true)}, "problem", false},
		{"I9 a copy that a move brought and that is gone", Situation{Assignment: mine(4, false), Arrived: true},
			"problem", false},
		{"I7 a marked copy is opened by the source alone", Situation{
			Assignment: mine(4, true), Marked: ids(7), Copies: copies(activeCopy(7, false)),
		}, "open epoch=4", false},
		{"a disk rollback has brought back a copy that had moved away", Situation{
			Assignment: mine(4, true), Marked: ids(7), MovedAway: ids(7), Copies: copies(activeCopy(7, false)),
		}, "outdated identity=7", false},
		{"a copy that had moved away may be reinstated", Situation{
			Assignment: mine(4, false), Marked: ids(7), MovedAway: ids(7), Copies: copies(activeCopy(7, false)),
		}, "open epoch=4", false},
		{"I7 a marked, open copy is the source's", Situation{
			Assignment: movingAway(3, 4), Marked: ids(7), Copies: copies(activeCopy(7, true)), OpenEpoch: 2,
		}, "", false},
		{"a marked copy, opened and not reported", Situation{
			Assignment: mine(4, false), Marked: ids(7), Copies: copies(activeCopy(7, true)),
		}, "report epoch=4", false},
		{"an inbound move is busy", Situation{
			Assignment: theirs(4), Busy: true, Copies: copies(pendingCopy(9), aside(store.Staged, 9)),
		}, "", false},
		{"opened by a move, view behind", Situation{
			Assignment: theirs(4), OpenEpoch: 5, Copies: copies(activeCopy(9, true)),
		}, "", false},
		{"pending copy without a move", Situation{Assignment: mine(4, true), Copies: copies(pendingCopy(9))},
			"problem", false},
		{"moved away, marked", Situation{Assignment: theirs(5), Marked: ids(7), Copies: copies(activeCopy(7, true))},
			"", false},
		{"another node's, still open here", Situation{
			Assignment: theirs(5), Copies: copies(activeCopy(7, true)), OpenEpoch: 4,
		}, "close", false},
		{"a stale copy is not served", Situation{Assignment: theirs(5), Copies: copies(activeCopy(7, false))},
			"problem", false},
		{"a service that was replaced elsewhere, and may run", Situation{
			Assignment: theirs(5), Service: true, Copies: copies(activeCopy(7, false)),
		}, "aside identity=7", false},
		{"a replaced service, open", Situation{
			Assignment: theirs(5), Service: true, Copies: copies(activeCopy(7, true)), OpenEpoch: 4,
		}, "aside identity=7", false},
		{"a service that moved away, marked", Situation{
			Assignment: theirs(5), Service: true, Marked: ids(7), Copies: copies(activeCopy(7, true)),
		}, "", false},
		{"cancelled before it began", Situation{
			Assignment: mine(4, true), OpenEpoch: 4, Copies: copies(activeCopy(7, true)),
			Cancelled: []cluster.MoveID{9},
		}, "unbegun move=9", false},
		{"retained copies do not block serving", Situation{
			Assignment: mine(4, true), Copies: copies(activeCopy(12, false), aside(store.Quarantined, 7),
				aside(store.Staged, 9)),
		}, "open epoch=4; remove quarantined identity=7; staging identity=9", false},
		{"restored controllers don't know the topic yet", Situation{Unknown: true, Copies: copies(activeCopy(7, true))},
			"", false},
		{"and its name was reused", Situation{Unknown: true, Nameless: "orders", Copies: copies(activeCopy(7, true))},
			"problem", false},
		{"orphaned staging", Situation{Assignment: theirs(5), Copies: copies(aside(store.Staged, 9))},
			"staging identity=9", false},
		{"staging of a deleted topic", Situation{Copies: copies(aside(store.Staged, 9))}, "staging identity=9", true},
		{"topic deleted", Situation{Copies: copies(activeCopy(7, true))}, "retire identity=7", true},
		{"topic deleted, quarantined", Situation{Copies: copies(aside(store.Quarantined, 7))},
			"remove quarantined identity=7", true},
		{"adopted data outlives its topic", Situation{
			Copies: copies(store.Copy{Place: store.Quarantined, AdoptedAs: "db/0"}),
		}, "", true},
		{"quarantine of a move is the reclaimer's", Situation{
			Assignment: theirs(5), Marked: ids(7), Copies: copies(aside(store.Quarantined, 7)),
		}, "", false},
		{"returned home and restarted, older copy quarantined", Situation{
			Assignment: mine(8, true), Marked: ids(7), Copies: copies(activeCopy(12, false),
				aside(store.Quarantined, 7)),
		}, "open epoch=8", false},
		{"returned home, older copy quarantined", Situation{
			Assignment: mine(8, true), OpenEpoch: 8, Marked: ids(7), Copies: copies(activeCopy(12, true),
				aside(store.Quarantined, 7)),
		}, "", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := tt.in
			s.Self, s.Partition, s.Synced, s.Topic = "me", pid(7, 0), true, !tt.gone
			got := render(Decide(s))
			if got != tt.want && !(tt.want == "problem" && strings.HasPrefix(got, "problem: ")) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func render(actions []Action) string {
	var out []string
	for _, a := range actions {
		out = append(out, a.String())
	}
	return strings.Join(out, "; ")
}

// A cached view may be arbitrarily old, so the only allowed action is opening an owned, unmarked partition.
func TestI9CachedViewOnlyOpensPartitions(t *testing.T) {
	for _, assignment := range []*cluster.Assignment{nil, mine(3, true), mine(3, false), theirs(4)} {
		for _, marked := range [][]store.Identity{nil, ids(7, 9)} {
			for _, c := range [][]store.Copy{
				nil, {activeCopy(7, false)}, {activeCopy(7, true)}, {pendingCopy(9)},
				{aside(store.Staged, 9)}, {aside(store.Quarantined, 7)},
			} {
				s := Situation{Self: "me", Partition: pid(7, 0), Assignment: assignment, Marked: marked, Copies: c,
					Topic: assignment != nil}
				for _, a := range Decide(s) {
					if a.Kind != ActOpen && a.Kind != ActProblem {
						t.Errorf("%s: %s", describe(s), a)
					}
					if a.Kind == ActOpen && (marked != nil || assignment == nil || assignment.Owner != "me" ||
						c[0].Pending != nil) {
						t.Errorf("%s: %s", describe(s), a)
					}
				}
			}
		}
	}
}

// An operator may have restored the service on another host while this one was down.
func TestI1NoServiceStartsOnACachedView(t *testing.T) {
	s := Situation{
		Self: "me", Partition: pid(7, 0), Topic: true, Service: true,
		Assignment: mine(3, true), Copies: []store.Copy{activeCopy(7, false)},
	}
	if got := render(Decide(s)); got != "" {
		t.Errorf("not synced: %s", got)
	}
	s.Synced = true
	if got := render(Decide(s)); got != "open epoch=3" {
		t.Errorf("synced: %s", got)
	}
}

// The reconciler must not close, create or retire a marked or busy copy, because it would race with the move (I7).
// Opening is allowed, because it goes through the source side.
func TestI7MarkedAndBusyCopiesAreLeftAlone(t *testing.T) {
	for _, assignment := range []*cluster.Assignment{nil, mine(3, true), mine(3, false), theirs(4)} {
		for _, busy := range []bool{false, true} {
			for _, c := range []store.Copy{activeCopy(7, false), activeCopy(7, true), pendingCopy(9)} {
				s := Situation{
					Self: "me", Partition: pid(7, 0), Synced: true, Topic: true, Assignment: assignment,
					Marked: ids(7, 9), Busy: busy, Copies: []store.Copy{c},
				}
				for _, a := range Decide(s) {
					if a.Kind != ActReport && (a.Kind != ActOpen || c.Open || busy) {
						t.Errorf("%s: %s", describe(s), a)
					}
				}
			}
		}
	}
}

func describe(s Situation) string {
	return fmt.Sprintf("assignment=%v marked=%v busy=%v copies=%v", s.Assignment, s.Marked, s.Busy, s.Copies)
}

func TestI9StagingIsKeptWhileItMayBeTheLastCopy(t *testing.T) {
	alive := &cluster.Node{ID: "other", Status: cluster.NodeAlive}
	dead := &cluster.Node{ID: "other", Status: cluster.NodeDead}
	unopened := theirs(4)
	unopened.Opened = false
	tests := []struct {
		name string
		in   transfer.MoveView
		want bool
	}{
		{"topic deleted", transfer.MoveView{}, true},
		{"move current", transfer.MoveView{Assignment: theirs(4), Current: true, Owner: alive}, false},
		{"ended, owner dead", transfer.MoveView{Assignment: theirs(4), Outcome: &cluster.Outcome{}, Owner: dead},
			false},
		{"ended, owner unknown", transfer.MoveView{Assignment: theirs(4), Outcome: &cluster.Outcome{}}, false},
		{"ended, not opened by its owner", transfer.MoveView{
			Assignment: unopened, Outcome: &cluster.Outcome{}, Owner: alive,
		}, false},
		{"ended, served elsewhere", transfer.MoveView{Assignment: theirs(4), Outcome: &cluster.Outcome{}, Owner: alive},
			true},
		{"forgotten, served elsewhere", transfer.MoveView{Assignment: theirs(4), Owner: alive}, true},
	}
	for _, tt := range tests {
		if got, why := MayDropStaging(tt.in); got != tt.want || got == (why != "") {
			t.Errorf("%s: got %v %q, want %v", tt.name, got, why, tt.want)
		}
	}
}

func TestQuarantinedCopyIsDeletedOnlyWithItsTopic(t *testing.T) {
	if ok, _ := MayRemove(transfer.MoveView{}); !ok {
		t.Error("the copy of a deleted topic is kept for ever")
	}
	if ok, why := MayRemove(transfer.MoveView{Assignment: theirs(3)}); ok || why == "" {
		t.Errorf("a copy of a topic that exists may be removed: %v %q", ok, why)
	}
}

// An empty copy is created only if a linearizable read shows that the partition is new to this node.
func TestI1NoEmptyCopyOnAStaleView(t *testing.T) {
	fresh := mine(4, false)
	fresh.Fresh = 9
	for _, tt := range []struct {
		name  string
		now   *cluster.Assignment
		epoch cluster.Epoch
		want  bool
	}{
		{"as decided", mine(1, false), 1, true},
		{"recreated after a loss", fresh, 4, true},
		{"moved on since", theirs(2), 1, false},
		{"moved on and back since", mine(3, false), 1, false},
		{"opened since", mine(1, true), 1, false},
		{"the topic is gone", nil, 1, false},
	} {
		if got, why := MayCreate(transfer.MoveView{Assignment: tt.now}, "me", tt.epoch); got != tt.want ||
			(why == "") != tt.want {
			t.Errorf("%s: %t, %q", tt.name, got, why)
		}
	}
}

// endedView is a control plane whose ReadMove returns a fixed assignment or error.
type endedView struct {
	transfer.ControlPlane
	a   *cluster.Assignment
	err error
}

func (v endedView) ReadMove(context.Context, cluster.PartitionID, cluster.MoveID) (transfer.MoveView, error) {
	return transfer.MoveView{Assignment: v.a}, v.err
}

// The view may be stale: an operator may have stopped the service in order to restore the partition elsewhere.
func TestI1NoServiceRestartsOnAStaleView(t *testing.T) {
	for _, v := range []endedView{{a: theirs(4)}, {}, {err: errors.New("nobody answers")}} {
		f := &Performer{Self: "me", Control: v} // has no store, so any attempt to open would panic
		if _, _, err := f.Act(t.Context(), pid(7, 0), Action{Kind: ActReopen, Epoch: 3}, nil); err == nil {
			t.Errorf("%+v: it was started", v)
		}
	}
}
