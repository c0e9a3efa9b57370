package daemon

import (
	"maps"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
)

func TestOmittedLagSeriesMakeTheirTopicPartial(t *testing.T) {
	groups, partial := lagSeries([]dataplane.LagShare{
		{Topic: "whole", Groups: map[string]uint64{"a": 9, "idle": 0}},
		{Topic: "cut", Groups: map[string]uint64{"a": 5, "b": 1}},
		{Topic: "dead", Partial: true},
		{Topic: "unread"},
	}, 2)
	if want := []groupLag{{"whole", "a", 9}, {"cut", "a", 5}}; !slices.Equal(groups, want) {
		t.Errorf("got %v, want %v", groups, want)
	}
	if want := map[string]bool{"whole": false, "cut": true, "dead": true}; !maps.Equal(partial, want) {
		t.Errorf("got %v, want %v", partial, want)
	}
}
