package cli

import (
	"strings"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestOnlyARecordedRemovalAllowsDeletingData(t *testing.T) {
	removed := &planev1.Event{Kind: planev1.EventKind_EVENT_KIND_NODE_REMOVED, Revision: 20}
	for name, events := range map[string][]*planev1.Event{
		"no record":                   nil,
		"an earlier node of its name": {{Kind: planev1.EventKind_EVENT_KIND_NODE_REMOVED, Revision: 5}},
		"forgotten":                   {{Kind: planev1.EventKind_EVENT_KIND_NODE_FORGOTTEN, Revision: 20}},
		"back again":                  {removed, {Kind: planev1.EventKind_EVENT_KIND_NODE_JOINED, Revision: 21}},
	} {
		if _, err := removalOf("n1", 10, events); err == nil || !strings.Contains(err.Error(), "keep its disk") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if got, err := removalOf("n1", 10, []*planev1.Event{removed}); got != removed {
		t.Errorf("got %v: %v", got, err)
	}
}
