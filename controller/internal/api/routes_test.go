package api

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestFilteredWatchRemovesOnlyItsTopics(t *testing.T) {
	l := newLab(t, 1, fsm.Options{}, nil)
	l.join(1, "a")
	old := l.topic(1, "wanted", 2)
	l.topic(1, "other", 2)
	f := newFold(t)
	resume := func() { must(t, l.watchRoutes(f, 1, []string{"wanted"}, f.rev, l.revision())) }
	remove := func(name string) { l.g.OK(l.topics(1).DeleteTopic(l.ctx, &planev1.DeleteTopicRequest{Name: name})) }
	resume()
	remove("other")
	if resume(); f.deltas != 0 || f.snapshots != 1 {
		t.Errorf("another topic's deletion: %d deltas and %d snapshots", f.deltas, f.snapshots)
	}
	remove("wanted")
	l.topic(1, "wanted", 1)
	resume()
	if _, stale := f.topics[cluster.TopicID(old.GetTopicId())]; stale || len(f.assignments) != 1 {
		t.Errorf("after the recreation: %v, %v", f.topics, f.assignments)
	}
	remove("wanted")
	if resume(); len(f.topics)+len(f.assignments) != 0 {
		t.Errorf("after the deletion: %v, %v", f.topics, f.assignments)
	}
}

func TestRouteHasAnAddressOrAProblem(t *testing.T) {
	owner := cluster.Node{
		Status: cluster.NodeDead, Stores: []cluster.NodeStore{{Name: "bare"}, {Name: "kv", Address: "a:1"}},
	}
	for _, c := range []struct {
		assignment  cluster.Assignment
		store, want string
	}{
		{cluster.Assignment{Opened: true, Target: "b"}, "kv", "a:1"},
		{cluster.Assignment{Opened: true, Granted: true}, "kv", "frozen"},
		{cluster.Assignment{Opened: true, Unconfirmed: true}, "kv", "restored"},
		{cluster.Assignment{}, "kv", "not opened"},
		{cluster.Assignment{Opened: true}, "bare", "publishes no address"},
		{cluster.Assignment{Opened: true}, "down", "does not answer"},
	} {
		r := routeOf(c.assignment, owner, c.store)
		if !strings.Contains(r.GetAddress()+r.GetProblem(), c.want) || r.GetAddress() != "" && r.GetProblem() != "" {
			t.Errorf("got %v, want %q", r, c.want)
		}
	}
}
