package api

import (
	"math/rand/v2"
	"testing"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// The hub wakes every watch whose filter passes a change, so that none misses a revision.
func TestHubWakesAffectedWatches(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	ids := []cluster.NodeID{"a", "b", "c"}
	id := func() cluster.NodeID { return ids[rng.IntN(len(ids))] }
	assignment := func() *cluster.Assignment {
		a := &cluster.Assignment{
			Partition: cluster.PartitionID{Topic: 1, Index: rng.Uint32N(4)}, Owner: id(), Unconfirmed: rng.IntN(8) == 0,
		}
		if rng.IntN(2) == 0 {
			a.Target = id()
		}
		return a
	}
	kinds := []func() cluster.Change{
		func() cluster.Change { return cluster.Change{Node: &cluster.Node{ID: id()}} },
		func() cluster.Change { return cluster.Change{NodeRemoved: id()} },
		func() cluster.Change { return cluster.Change{Topic: &cluster.Topic{ID: 1}} },
		func() cluster.Change { return cluster.Change{TopicRemoved: 1} },
		func() cluster.Change { return cluster.Change{Assignment: assignment()} },
		func() cluster.Change { return cluster.Change{Assignment: assignment(), Before: assignment()} },
		func() cluster.Change {
			b := assignment()
			return cluster.Change{AssignmentRemoved: &b.Partition, Before: b}
		},
		func() cluster.Change {
			return cluster.Change{Outcome: &cluster.Outcome{Source: id(), Destination: id()}}
		},
		func() cluster.Change {
			return cluster.Change{OutcomeRemoved: &cluster.OutcomeKey{Source: id(), Destination: id()}}
		},
		func() cluster.Change { return cluster.Change{Settings: &cluster.Settings{}} },
		func() cluster.Change { return cluster.Change{Controller: &cluster.Controller{}} },
		func() cluster.Change { return cluster.Change{ControllerRemoved: "x"} },
		func() cluster.Change { return cluster.Change{Restored: &cluster.Restored{}} },
	}
	narrow := 0
	for range 5000 {
		change := kinds[rng.IntN(len(kinds))]()
		var c audience
		c.add(change)
		for _, n := range ids {
			if _, named := c.nodes[n]; (nodeFilter{n}).pass(change) && !named && !c.all {
				t.Fatalf("node %s sees %+v and is not called", n, change)
			} else if !named && !c.all {
				narrow++
			}
		}
		if newRoutesFilter(nil).pass(change) && !c.routes {
			t.Fatalf("routes see %+v and are not called", change)
		}
	}
	if narrow == 0 {
		t.Error("every change calls everybody")
	}
}

// A commit about one partition wakes only the watches of its nodes. A settings change wakes all.
func TestHubSkipsUnaffectedWatches(t *testing.T) {
	l := newLab(t, 1, fsm.Options{}, nil)
	l.join(1, "n1")
	l.topic(1, "t", 1)
	l.join(1, "n2", "n3")
	h := l.srv[0].hub
	subs := map[cluster.NodeID]*subscription{}
	for _, id := range []cluster.NodeID{"n1", "n2", "n3"} {
		subs[id] = h.join(id)
	}
	// woken runs a commit and reports which watches the hub woke.
	woken := func(commit func() (uint64, error)) (n1, n2, n3 bool) {
		for _, s := range subs {
			s.due.Store(false)
		}
		revision, err := commit()
		must(t, err)
		l.until("the hub sees it", func() bool { return h.seen.Load() >= revision })
		return subs["n1"].due.Load(), subs["n2"].due.Load(), subs["n3"].due.Load()
	}
	n1, n2, n3 := woken(func() (uint64, error) {
		r, err := l.cluster(1).StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "n2"})
		return r.GetRevision(), err
	})
	if !n1 || !n2 || n3 {
		t.Errorf("a move from n1 to n2 calls n1: %t, n2: %t, n3: %t; want the first two", n1, n2, n3)
	}
	passes := uint32(77)
	n1, n2, n3 = woken(func() (uint64, error) {
		r, err := l.cluster(1).UpdateSettings(l.ctx, &planev1.UpdateSettingsRequest{
			Settings: &planev1.Settings{MaxPasses: &passes},
		})
		return r.GetRevision(), err
	})
	if !n1 || !n2 || !n3 {
		t.Errorf("settings call n1: %t, n2: %t, n3: %t; want all", n1, n2, n3)
	}
	h.mu.Lock()
	done := h.mu.done
	h.mu.Unlock()
	for _, s := range subs {
		h.leave(s)
	}
	select {
	case <-done:
	default:
		t.Error("the hub goes on without watches")
	}
}

// Watches that receive the same changes share one message.
func TestWatchesShareMessages(t *testing.T) {
	passes := cluster.DefaultSettings()
	rc := cluster.RevisionChanges{Revision: 9, Changes: []cluster.Change{{Settings: &passes}}}
	var c messageCache
	a := &watcher{Server: &Server{shared: &c}, f: nodeFilter{"a"}}
	b := &watcher{Server: &Server{shared: &c}, f: nodeFilter{"b"}}
	x, y := a.delta(rc), b.delta(rc)
	if x == nil || x != y {
		t.Errorf("two agents get %+v and %+v", x, y)
	}
	// A watch that receives only some of the changes gets its own message.
	rc.Revision = 10
	rc.Changes = append(rc.Changes, cluster.Change{Assignment: &cluster.Assignment{Owner: "b"}},
		cluster.Change{NodeRemoved: "z"})
	x = a.delta(rc)
	if x == nil || len(x.node.GetDelta().GetChanges()) != 2 {
		t.Errorf("an agent that sees 2 of 3 changes gets %+v", x)
	}
	if len(rc.Changes) != 3 || rc.Changes[1].Assignment == nil {
		t.Error("the revision was changed for others")
	}
	other := cluster.RevisionChanges{Revision: 10 + sharedRevisions, Changes: []cluster.Change{{NodeRemoved: "y"}}}
	if m := c.of(other); m.node.GetDelta().GetChanges()[0].GetNodeRemoved() != "y" {
		t.Errorf("revision %d gets the message of another: %v", other.Revision, m.node)
	}
}
