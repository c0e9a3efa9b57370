package report

import (
	"fmt"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestDecommissionFromEvents(t *testing.T) {
	kinds := map[string]cluster.EventKind{
		"join": cluster.EventNodeJoined, "drain": cluster.EventDrainBegun, "cancel": cluster.EventDrainCancelled,
		"remove": cluster.EventNodeRemoved, "forget": cluster.EventNodeForgotten, "dead": cluster.EventNodeDead,
		"restore": cluster.EventClusterRestored,
	}
	member := &planev1.Member{Node: &planev1.Node{}}
	draining := &planev1.Member{Node: &planev1.Node{Draining: true}, DrainBlockers: []*planev1.DrainBlocker{{}}}
	blocked := &planev1.Member{Node: draining.Node, DrainBlockers: []*planev1.DrainBlocker{{}, {Act: true}}}
	for _, tc := range []struct {
		// log has the events, numbered from 1. Those with a prime concern another node.
		log    string
		member *planev1.Member
		want   string // the state, and the numbers of the first and the last event
	}{
		{"join drain' remove'", member, "NONE 0 0"},
		{"join drain", draining, "DRAINING 2 0"},
		{"", draining, "DRAINING 0 0"},
		{"join drain dead", blocked, "BLOCKED 2 0"},
		{"join drain drain", draining, "DRAINING 2 0"},
		{"join drain cancel dead", member, "CANCELLED 2 3"},
		{"join drain cancel drain", draining, "DRAINING 4 0"},
		{"join drain remove join'", nil, "COMPLETED 2 3"},
		{"remove", nil, "COMPLETED 0 1"},
		{"join drain remove join", member, "NONE 0 0"},
		{"join drain dead forget", nil, "FORGOTTEN 2 4"},
		{"join drain cancel forget", nil, "FORGOTTEN 0 4"},
		{"join drain remove join forget", nil, "FORGOTTEN 0 5"},
		{"join drain restore' remove", nil, "COMPLETED 2 4"},
		{"join drain remove restore'", nil, "UNSPECIFIED 0 0"},
		{"join' drain' remove'", nil, "UNSPECIFIED 0 0"},
	} {
		var events []cluster.Event
		for i, word := range strings.Fields(tc.log) {
			e := cluster.Event{ID: uint64(i + 1), Kind: kinds[strings.TrimSuffix(word, "'")], Subject: "a"}
			if strings.HasSuffix(word, "'") {
				e.Subject = "b"
			}
			if ConcernsDecommission(e, "a") {
				events = append(events, e)
			}
		}
		started, ended := latestDrain(events)
		state := strings.TrimPrefix(decommissionState(tc.member, ended.Kind).String(), "DECOMMISSION_STATE_")
		if got := fmt.Sprint(state, " ", started.ID, ended.ID); got != tc.want {
			t.Errorf("%q: %s, want %s", tc.log, got, tc.want)
		}
	}
}
