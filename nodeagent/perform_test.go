package nodeagent

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The agent's own store has the ability, but another program may give a Performer any store.
func TestOfflineActionsNeedAnOfflineStore(t *testing.T) {
	f := &Performer{Store: struct{ store.Restoring }{}}
	for _, act := range []Action{{Kind: ActResume}, {Kind: ActYield}} {
		_, _, err := f.Act(t.Context(), cluster.PartitionID{Topic: 3}, act, nil)
		if cluster.ReasonOf(err) != cluster.ReasonBlocked {
			t.Errorf("%s: got %v, want BLOCKED", act.Kind, err)
		}
	}
}
