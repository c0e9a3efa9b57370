package liveness

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestOrdersSurviveANewIncarnationOfTheDestination(t *testing.T) {
	p := cluster.PartitionID{Topic: 4}
	for name, c := range map[string]struct {
		order              *planev1.MoveOrder
		sentBefore         bool
		sourceHasRecovered bool
		want               int // responses to the new incarnation that carry the order
	}{
		"promote":        {order: &planev1.MoveOrder{Promote: true}, want: orderDeliveries},
		"sent interrupt": {order: &planev1.MoveOrder{Interrupt: true}, sentBefore: true, want: orderDeliveries},
		"retry":          {order: &planev1.MoveOrder{Id: 1}, want: orderDeliveries},
		"sent retry":     {order: &planev1.MoveOrder{Id: 1}, sentBefore: true},
		"stale promote":  {order: &planev1.MoveOrder{Promote: true}, sourceHasRecovered: true},
	} {
		t.Run(name, func(t *testing.T) {
			tracker, now := NewTracker(Config{}, nil), time.Now()
			register := func(id cluster.NodeID, inc cluster.Incarnation) *session {
				return tracker.observe(cluster.Node{ID: id, Incarnation: inc, Status: cluster.NodeAlive}, now)
			}
			register("source", 1)
			s := register("destination", 1)
			c.order.Partition, c.order.MoveId = wire.PartitionToProto(p), 9
			tracker.QueueOrder("source", "destination", c.order)
			if c.sentBefore {
				s.takeOrders()
			}
			if c.sourceHasRecovered {
				register("source", 2)
			}
			s = register("destination", 2)
			if early := s.takeOrders(); len(early) > 0 {
				t.Fatalf("sent before the move was resumed: %v", early)
			}
			s.moves = []cluster.MoveProgress{{Partition: p, MoveID: 9}}
			got := 0
			for range 2 * orderDeliveries {
				got += len(s.takeOrders())
			}
			if got != c.want {
				t.Errorf("sent %d times, want %d", got, c.want)
			}
		})
	}
}
