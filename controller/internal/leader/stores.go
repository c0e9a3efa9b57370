package leader

import (
	"maps"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/planner"
)

// storeTable holds the stores of each node that has any.
type storeTable map[cluster.NodeID][]cluster.NodeStore

func storesOf(nodes []cluster.Node) storeTable {
	out := storeTable{}
	for _, n := range nodes {
		if len(n.Stores) > 0 {
			out[n.ID] = n.Stores
		}
	}
	return out
}

func (t storeTable) equal(o storeTable) bool {
	return maps.EqualFunc(t, o, func(a, b []cluster.NodeStore) bool { return slices.Equal(a, b) })
}

// kind returns the planner's pool for a partition: its store and the owner's compatibility key. Partitions can move
// only between nodes with the same key.
func (t storeTable) kind(store string, owner cluster.NodeID) string {
	if store == "" {
		return ""
	}
	has, _ := cluster.Node{Stores: t[owner]}.Keeps(store)
	return kindOf(store, has.Fits)
}

func kindOf(store, fits string) string { return store + " " + fits }

// inDirectory narrows the pool kind to the topics whose directory is dir. An empty dir leaves the pool unchanged. Such
// topics need their own pool, because on each node dir can be on another disk than the store.
func inDirectory(kind, dir string) string {
	if dir == "" {
		return kind
	}
	return kind + "\x00" + dir
}

// inUnit narrows a pool to the topics whose systemd unit comes from file. An empty file leaves the pool unchanged.
func inUnit(pool, file string) string {
	if file == "" {
		return pool
	}
	return pool + "\x00" + file
}

// ofImports narrows the pool kind to imported topics, which older agents do not receive.
func ofImports(kind string) string { return kind + "\x00imported" }

// poolOf returns the pool of a topic's partitions of one kind.
func poolOf(kind string, t cluster.Topic) string {
	if t.Imported {
		return ofImports(kind)
	}
	return inUnit(inDirectory(kind, t.Directory), cluster.UnitFile(t.Unit))
}

// keepersWith returns the nodes that can hold each pool, including the pools of imported topics and of topics with
// their own directory or systemd unit.
func (t storeTable) keepersWith(topics map[cluster.TopicID]cluster.Topic) planner.Keepers {
	kinds := t.keepers()
	if len(kinds) == 0 {
		return kinds
	}
	out := maps.Clone(kinds)
	for _, topic := range topics {
		if topic.Directory == "" && !topic.Imported {
			continue
		}
		for kind, nodes := range kinds {
			if strings.HasPrefix(kind, kindOf(topic.Store, "")) {
				out[poolOf(kind, topic)] = slices.DeleteFunc(slices.Clone(nodes), func(id cluster.NodeID) bool {
					n := cluster.Node{Stores: t[id]}
					return !n.HasUnitOf(topic) || topic.CheckSupport(n) != nil
				})
			}
		}
	}
	return out
}

// keepers returns the nodes that can hold each kind of partition: a store with one compatibility key.
func (t storeTable) keepers() planner.Keepers {
	out := planner.Keepers{}
	for _, id := range slices.Sorted(maps.Keys(t)) {
		for _, s := range t[id] {
			k := kindOf(s.Name, s.Fits)
			out[k] = append(out[k], id)
		}
	}
	return out
}

// commonKind returns the kind of a store that the most nodes can hold. New partitions get this kind.
func (t storeTable) commonKind(store string) string {
	if store == "" {
		return ""
	}
	best, most, keepers := kindOf(store, ""), 0, t.keepers()
	for _, kind := range slices.Sorted(maps.Keys(keepers)) {
		if name, _, _ := strings.Cut(kind, " "); name == store && len(keepers[kind]) > most {
			best, most = kind, len(keepers[kind])
		}
	}
	return best
}
