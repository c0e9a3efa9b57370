package transfer

import (
	"slices"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
)

func TestMoverDropsRemovedNodes(t *testing.T) {
	m := &Mover{}
	m.cfg.ID = "self"
	m.mu.nodes = map[cluster.NodeID]cluster.Node{}
	m.mu.next = map[cluster.PartitionID]cluster.Assignment{{}: {Owner: "queued"}}
	m.mu.journaled = map[cluster.PartitionID][]move.State{{}: {{Source: "journaled"}}}
	for _, id := range []cluster.NodeID{"self", "queued", "journaled", "gone"} {
		m.mu.nodes[id] = cluster.Node{ID: id, Address: string(id)}
		p := pool{string(id), 2}
		m.pools.due(p, 0)
		m.pools.opened(p, time.Millisecond, nil)
		m.ObserveNodeRemoved(id)
	}
	want := []cluster.NodeID{"journaled", "queued", "self"}
	if got := m.ObservedNodes(); !slices.Equal(got, want) {
		t.Errorf("nodes %v, want %v", got, want)
	}
	if len(m.pools.openedAt) != len(want) || len(m.pools.roundTrip) != len(want) {
		t.Errorf("pools %v and round trips %v, want those of %v", m.pools.openedAt, m.pools.roundTrip, want)
	}
}
