package cli

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestDecommissionWaitsForANodeThatHasJustLeft(t *testing.T) {
	const removed, forgotten = planev1.EventKind_EVENT_KIND_NODE_REMOVED, planev1.EventKind_EVENT_KIND_NODE_FORGOTTEN
	for _, tc := range []struct {
		args  string
		event planev1.EventKind
		want  int
	}{
		{"gone --wait", removed, 0},
		{"gone", removed, codeNotFound},
		{"gone --wait", forgotten, codeNotFound},
		{"gone serving --wait", removed, codeNotFound},
	} {
		server := serveAnswers(t)
		server.notFound = cluster.NoNode("gone")
		serving := &planev1.Member{Node: &planev1.Node{NodeId: "serving"}}
		server.script(&planev1.ListMembersResponse{Members: []*planev1.Member{serving}})
		server.script(&planev1.ListEventsResponse{Events: []*planev1.Event{{Kind: tc.event}}})
		if got := typed(t, "cluster decommission "+tc.args+" --addr "+server.address); got.code != tc.want {
			t.Errorf("%s after %v: exit code %d, want %d: %s", tc.args, tc.event, got.code, tc.want, got.stderr)
		}
	}
}
