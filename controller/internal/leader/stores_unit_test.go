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
