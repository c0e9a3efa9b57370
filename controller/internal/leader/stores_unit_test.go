package leader

import (
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestPoolOfAKeptUnitHasOnlyTheNodesWithIt(t *testing.T) {
	with := []cluster.NodeStore{{Name: "pg", Fits: "17", Units: "postgresql@.service"}}
	stores := storeTable{"a": with, "b": {{Name: "pg", Fits: "17"}}, "c": with}
	plain := cluster.Topic{Store: "pg", Directory: "/data"}
	kept := plain
	kept.Unit = "postgresql@17-main.service"
	keepers := stores.keepersWith(map[cluster.TopicID]cluster.Topic{1: plain, 2: kept})
	for topic, want := range map[cluster.Topic][]cluster.NodeID{plain: {"a", "b", "c"}, kept: {"a", "c"}} {
		if got := keepers[poolOf(stores.kind("pg", "a"), topic)]; !slices.Equal(got, want) {
			t.Errorf("unit %q: got %v", topic.Unit, got)
		}
	}
}

func TestPoolOfAnImportedTopicOmitsOlderAgents(t *testing.T) {
	stores := storeTable{"old": {{Name: "kv", Fits: "1"}}, "new": {{Name: "kv", Fits: "1", Imports: true}}}
	plain, imported := cluster.Topic{Store: "kv"}, cluster.Topic{Store: "kv", Imported: true}
	keepers := stores.keepersWith(map[cluster.TopicID]cluster.Topic{1: plain, 2: imported})
	for topic, want := range map[cluster.Topic][]cluster.NodeID{plain: {"new", "old"}, imported: {"new"}} {
		if got := keepers[poolOf(stores.kind("kv", "old"), topic)]; !slices.Equal(got, want) {
			t.Errorf("imported %t: got %v", topic.Imported, got)
		}
	}
}
