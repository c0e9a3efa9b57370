package planner

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// With several stores, partitions move only to nodes that have their store, and the limits hold across all stores.
func TestStoresArePlannedSeparately(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t, anything)
		w.Keepers = Keepers{}
		for _, store := range []string{"pg", "redis"} {
			ids := []cluster.NodeID{}
			for _, n := range w.Nodes {
				if rapid.Bool().Draw(t, store+" on "+string(n.ID)) {
					ids = append(ids, n.ID)
				}
			}
			w.Keepers[store] = ids
		}
		stores := map[cluster.TopicID]string{}
		for i := range w.Partitions {
			p := &w.Partitions[i]
			if _, known := stores[p.ID.Topic]; !known {
				stores[p.ID.Topic] = rapid.SampledFrom([]string{"", "pg", "redis"}).Draw(t, "store")
			}
			p.Store = stores[p.ID.Topic]
		}
		keeps := func(store string, id cluster.NodeID) bool {
			return store == "" || slices.Contains(w.Keepers[store], id)
		}
		lim := drawLimits(t)
		w.settle(t, lim, func(r Result) {
			for _, m := range r.Moves {
				if p := w.partition(m.Partition); !m.Cancel() && !keeps(p.Store, m.To) {
					t.Fatalf("%s of store %q goes to %s, which does not keep it", m.Partition, p.Store, m.To)
				}
			}
			next := w.clone()
			next.apply(t, r)
			checkSlots(t, w, next, lim)
		})
	})
}
