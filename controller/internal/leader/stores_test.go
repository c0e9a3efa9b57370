package leader

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// A store's partitions are placed and moved only among nodes that have a compatible version of the store.
func TestPartitionsStayWithinTheirStore(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c", "d")
		l.pass(time.Minute)
		_, err := l.leader().Topics.CreateTopic(l.ctx,
			&planev1.CreateTopicRequest{Name: "cache", Partitions: 4, Store: "redis"})
		l.wants(cluster.ReasonBlocked, err)
		l.has("a", "redis 7")
		l.has("b", "redis 7")
		l.has("c", "redis 8")
		made, err := l.leader().Topics.CreateTopic(l.ctx,
			&planev1.CreateTopicRequest{Name: "cache", Partitions: 4, Store: "redis"})
		if err != nil || made.Topic.Store != "redis" {
			t.Fatalf("%+v: %v", made, err)
		}
		l.topic("orders", 8)
		at := func(want map[cluster.NodeID]int) {
			t.Helper()
			got := map[cluster.NodeID]int{}
			for _, a := range l.state().Assignments {
				if uint64(a.Partition.Topic) == made.Topic.TopicId {
					got[a.Owner]++
				}
			}
			for _, id := range []cluster.NodeID{"a", "b", "c", "d"} {
				if got[id] != want[id] {
					t.Fatalf("partitions of the store: %v, want %v", got, want)
				}
			}
		}
		at(map[cluster.NodeID]int{"a": 2, "b": 2})
		for _, to := range []cluster.NodeID{"c", "d"} {
			l.refused(cluster.ReasonBlocked)(l.leader().Moves.StartMove(l.ctx,
				&planev1.StartMoveRequest{Topic: "cache", To: string(to)}))
		}

		settle := func() {
			for range 50 {
				l.pass(time.Minute)
				l.flipAll()
			}
		}
		l.drain("a")
		settle()
		at(map[cluster.NodeID]int{"b": 4})

		// An upgraded node becomes eligible once it is compatible with the owner.
		l.has("b", "redis 8")
		settle()
		at(map[cluster.NodeID]int{"b": 2, "c": 2})
	})
}
