package dataplane

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func nodeChange(id, address string, status cluster.NodeStatus) cluster.Change {
	return cluster.Change{Node: &cluster.Node{ID: cluster.NodeID(id), Address: address, Status: status}}
}

func topicChange(id cluster.TopicID, name string, partitions uint32) cluster.Change {
	return cluster.Change{Topic: &cluster.Topic{ID: id, Name: name, Partitions: partitions}}
}

func assign(topic cluster.TopicID, index uint32, owner string, epoch cluster.Epoch) cluster.Change {
	return cluster.Change{Assignment: &cluster.Assignment{Partition: cluster.PartitionID{Topic: topic, Index: index},
		Owner: cluster.NodeID(owner), Epoch: epoch}}
}

func TestRouterFolds(t *testing.T) {
	r := NewRouter()
	if _, err := r.place(3, make([]store.Record, 1), "", never); cluster.ReasonOf(err) != cluster.ReasonNoLeader {
		t.Errorf("before the first snapshot: %v, want NO_LEADER", err)
	}
	changed := r.Changed()
	// Assignments may come before their topic.
	r.Apply(true, 10, []cluster.Change{nodeChange("a", "a:1", cluster.NodeAlive), assign(3, 1, "a", 7),
		topicChange(3, "orders", 2)})
	select {
	case <-changed:
	default:
		t.Error("Changed is not closed by a snapshot")
	}
	p := cluster.PartitionID{Topic: 3, Index: 1}
	got, ok := r.Route(p)
	if want := (Route{Partition: p, Owner: "a", Epoch: 7, Address: "a:1", Alive: true}); !ok || got != want {
		t.Errorf("route: %+v, want %+v", got, want)
	}
	if _, ok := r.Route(cluster.PartitionID{Topic: 3}); ok {
		t.Error("a partition without assignment has a route")
	}
	r.Apply(false, 11, []cluster.Change{nodeChange("a", "a:2", cluster.NodeDead)})
	if got, _ := r.Route(p); got.Alive || got.Address != "a:2" {
		t.Errorf("after the verdict: %+v, want a dead owner at a:2", got)
	}
	changed = r.Changed()
	r.Apply(false, 12, nil)
	select {
	case <-changed:
		t.Error("progress without changes wakes everybody")
	default:
	}
	if r.Revision() != 12 {
		t.Errorf("revision %d, want 12", r.Revision())
	}
}

// A lagging controller must not roll routes back or make a topic look deleted, which would drop its records (I2).
func TestI2RouterIgnoresOlderRevisions(t *testing.T) {
	r := NewRouter()
	if r.Gone(20) {
		t.Error("a topic is gone before anything is known")
	}
	r.Apply(true, 15, nil)
	if r.Gone(20) {
		t.Error("a topic is gone at a revision before its creation")
	}
	r.Apply(false, 20, []cluster.Change{topicChange(20, "orders", 1), assign(20, 0, "a", 2)})
	r.Apply(true, 16, []cluster.Change{nodeChange("z", "z:1", cluster.NodeAlive)})
	if _, ok := r.Topic("orders"); !ok || r.Revision() != 20 {
		t.Errorf("an older snapshot was folded: revision %d", r.Revision())
	}
	r.Apply(false, 19, []cluster.Change{{TopicRemoved: 20}})
	if r.Gone(20) {
		t.Error("an older revision was folded")
	}
	r.Apply(false, 21, []cluster.Change{{TopicRemoved: 20}, {AssignmentRemoved: &cluster.PartitionID{Topic: 20}}})
	if !r.Gone(20) {
		t.Error("a deleted topic is not gone")
	}
}

func never(cluster.PartitionID) bool { return false }

func TestPlaceSpreadsAndAvoids(t *testing.T) {
	r := NewRouter()
	frozen := assign(3, 2, "a", 7)
	frozen.Assignment.Granted = true
	r.Apply(true, 10, []cluster.Change{
		nodeChange("a", "a:1", cluster.NodeAlive), nodeChange("d", "d:1", cluster.NodeDead),
		topicChange(3, "orders", 5),
		assign(3, 0, "a", 7), assign(3, 1, "a", 7), frozen, assign(3, 3, "d", 7), assign(3, 4, "a", 7),
	})
	stuck := func(p cluster.PartitionID) bool { return p.Index == 4 }
	small, large := make([]store.Record, 10*runRecords), make([]store.Record, 10)
	for i := range large {
		large[i].Value = make([]byte, runBytes/2)
	}
	for _, c := range []struct {
		what    string
		records []store.Record
		run     int
	}{{"small", small, runRecords}, {"large", large, 2}} {
		at, err := r.place(3, c.records, "", stuck)
		if err != nil {
			t.Fatal(err)
		}
		// Only 0 and 1 are available, so they take turns.
		for i, got := range at {
			if want := (at[0] + uint32(i/c.run)) % 2; got != want {
				t.Fatalf("%s record %d without a key went to partition %d, want %d; all: %v", c.what, i, got, want, at)
			}
		}
	}
	key := []byte("customer 17")
	at, err := r.place(3, []store.Record{{Key: key}}, "", func(cluster.PartitionID) bool { return true })
	if err != nil || at[0] != PartitionOf(key, 5) {
		t.Errorf("a key went to %v, %v; want its own partition %d whatever its state", at, err, PartitionOf(key, 5))
	}
	if _, err := r.place(4, make([]store.Record, 1), "", never); cluster.ReasonOf(err) != cluster.ReasonNotFound {
		t.Errorf("an unknown topic: %v, want NOT_FOUND", err)
	}
	if r, ok := r.pickOther(3, func(p cluster.PartitionID) bool { return p.Index != 1 }); !ok ||
		r.Partition.Index != 1 {
		t.Errorf("the only available partition: got %+v, %t", r, ok)
	}
}

// With near set, keyless records are spread evenly over that node's partitions. Other partitions are used only if none
// of those is available.
func TestNearPartitionsTakeTurns(t *testing.T) {
	r := NewRouter()
	r.Apply(true, 10, []cluster.Change{
		nodeChange("a", "a:1", cluster.NodeAlive), nodeChange("b", "b:1", cluster.NodeAlive),
		topicChange(3, "orders", 4),
		assign(3, 0, "a", 7), assign(3, 1, "b", 7), assign(3, 2, "a", 7), assign(3, 3, "b", 7),
	})
	count := func(avoid func(cluster.PartitionID) bool) (n [4]int) {
		for range 10 * runRecords {
			at, err := r.place(3, make([]store.Record, 1), "b", avoid)
			if err != nil {
				t.Fatal(err)
			}
			n[at[0]]++
		}
		return n
	}
	if n := count(never); n != [4]int{1: 5 * runRecords, 3: 5 * runRecords} {
		t.Errorf("near b the partitions got %v", n)
	}
	if n := count(func(p cluster.PartitionID) bool { return p.Index%2 == 1 }); n != [4]int{
		0: 5 * runRecords, 2: 5 * runRecords,
	} {
		t.Errorf("without those of b the partitions got %v", n)
	}
}

func TestOnlyChangedRoutesWakeDeliveries(t *testing.T) {
	opened, granted := assign(3, 0, "a", 1), assign(3, 0, "a", 1)
	opened.Assignment.Opened, granted.Assignment.Granted = true, true
	for name, c := range map[string]struct {
		change cluster.Change
		want   bool
	}{
		"opened":        {opened, false},
		"granted":       {granted, true},
		"flipped":       {assign(3, 0, "b", 2), true},
		"new partition": {assign(3, 1, "a", 1), true},
		"dead owner":    {nodeChange("a", "a:1", cluster.NodeDead), true},
		"deleted topic": {cluster.Change{TopicRemoved: 3}, true},
	} {
		r := NewRouter()
		r.Apply(true, 10, []cluster.Change{topicChange(3, "orders", 1), assign(3, 0, "a", 1)})
		changed, woken := r.routesChanged(), false
		r.Apply(false, 11, []cluster.Change{c.change})
		select {
		case <-changed:
			woken = true
		default:
		}
		if woken != c.want {
			t.Errorf("%s: woken is %t", name, woken)
		}
	}
}
