package planner

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// One Stores follows a whole evacuation, move by move. Each partition of the node must move exactly twice, and no other
// partition at all.
func TestEvacuationMovesOnlyTheNodesPartitions(t *testing.T) {
	for seed := range uint64(900) {
		rng, w := rand.New(rand.NewPCG(seed, 57)), &world{}
		for i := range 2 + rng.IntN(5) {
			w.Nodes = append(w.Nodes, Node{ID: NodeID(fmt.Sprint("n", i)), Alive: true, Weight: 1 + rng.IntN(3)})
		}
		for topic := range cluster.TopicID(1 + rng.IntN(4)) {
			off := rng.IntN(3) == 0
			for index := range uint32(1 + rng.IntN(12)) {
				w.Partitions = append(w.Partitions, Partition{
					ID: PartitionID{Topic: topic + 1, Index: index}, Owner: w.Nodes[rng.IntN(len(w.Nodes))].ID,
					Epoch: 1, BalanceOff: off,
				})
			}
		}
		if seed >= 300 {
			addConstrainedPair(rng, w)
		}
		lim := Limits{MaxPerNode: 1 + rng.IntN(3)}
		w.settle(t, lim, func(Result) {})
		before, node, s := slices.Clone(w.Partitions), &w.Nodes[0], NewStores(w.View)
		moves := map[PartitionID]int{}
		run := func() {
			s.SetNode(*node)
			for flipped := true; flipped; {
				r := s.Plan(lim)
				w.apply(t, r)
				for _, m := range r.Moves {
					moves[m.Partition]++
					p := w.partition(m.Partition)
					if node.Draining {
						p.Home = node.ID
					}
					s.Set(*p)
				}
				k := slices.IndexFunc(w.Partitions, func(p Partition) bool { return p.Target != "" })
				if flipped = k >= 0; flipped {
					w.flip(&w.Partitions[k])
					s.Set(w.Partitions[k])
				}
			}
		}
		node.Draining, lim.Evacuation = true, true
		run()
		node.Draining, lim.Evacuation, node.Settling = false, false, rng.IntN(2) == 0
		lim.WindowClosed = node.Settling // without a settling node's weight, the others' shares may round differently
		run()
		for i, p := range w.Partitions {
			want := map[bool]int{true: 2}[before[i].Owner == node.ID]
			if p.Owner != before[i].Owner || moves[p.ID] != want {
				t.Fatalf("seed %d: %s began on %s and is on %s after %d moves, want %d",
					seed, p.ID, before[i].Owner, p.Owner, moves[p.ID], want)
			}
		}
	}
}

// addConstrainedPair adds a topic and its follower, one of which is limited to some nodes. They are in different pools.
func addConstrainedPair(rng *rand.Rand, w *world) {
	for i := range 2 + rng.IntN(len(w.Nodes)-1) {
		w.Nodes[i].Labels = "disk=ssd"
	}
	parent, follower := Partition{Epoch: 1}, Partition{Epoch: 1, Parent: 8, Follows: true}
	[]*Partition{&parent, &follower}[rng.IntN(2)].Require = "disk=ssd"
	count := uint32(1 + rng.IntN(8))
	for topic, p := range []Partition{parent, follower} {
		for index := range count {
			p.ID, p.Owner = PartitionID{Topic: cluster.TopicID(8 + topic), Index: index}, w.Nodes[rng.IntN(2)].ID
			w.Partitions = append(w.Partitions, p)
		}
	}
}
