package report

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestStatusAdvisesAdoptingAServiceOnlyOnceAllNodesHaveReported(t *testing.T) {
	p := cluster.PartitionID{Topic: 12}
	for unclaimed, want := range map[bool]string{true: "restart naradctl-plane-agent", false: "adopt db/0 --from a"} {
		state := snapshot.State{
			Topics:      map[cluster.TopicID]cluster.Topic{12: {ID: 12, Name: "db", Store: "redis"}},
			Nodes:       []cluster.Node{{ID: "a"}, {ID: "b", Unclaimed: unclaimed}},
			Assignments: []cluster.Assignment{{Partition: p, Owner: "a", Unconfirmed: true}},
		}
		s := newStatus(StatusInput{Cluster: &snapshot.Cluster{State: state}})
		s.NewestCopies = map[cluster.PartitionID]cluster.NodeID{p: "a"}
		s.checkUnconfirmedServices()
		if next := s.out.GetFindings()[0].GetNextCommand(); !strings.Contains(next, want) {
			t.Errorf("unclaimed %t: the next command is %q, want %q", unclaimed, next, want)
		}
	}
}

func TestStatusDoesNotAdviseReplacingAServiceThatAnotherNodeHasReported(t *testing.T) {
	p := cluster.PartitionID{Topic: 12}
	state := snapshot.State{
		Topics:   map[cluster.TopicID]cluster.Topic{12: {ID: 12, Name: "db", Store: "redis"}},
		Holdings: map[cluster.NodeID]snapshot.Holding{"a": {Owned: 1, Services: 1, FirstService: p}},
	}
	for holder, want := range map[cluster.NodeID]int{"": 1, "a": 1, "b": 0} {
		s := newStatus(StatusInput{Cluster: &snapshot.Cluster{State: state}})
		s.NewestCopies = map[cluster.PartitionID]cluster.NodeID{p: holder}
		s.addLostServices(cluster.Node{ID: "a", Status: cluster.NodeDead})
		if got := s.out.GetFindings(); len(got) != want {
			t.Errorf("newest copy on %q: findings %v, want %d", holder, got, want)
		}
	}
}
