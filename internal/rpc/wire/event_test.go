package wire

import (
	"fmt"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Enums are converted by number, so each number must have the same name in the API and the domain types.
func TestNamesHaveOneNumber(t *testing.T) {
	for number, name := range map[fmt.Stringer]string{
		planev1.NodeStatus(cluster.NodeAlive):          "NODE_STATUS_ALIVE",
		planev1.NodeStatus(cluster.NodeDead):           "NODE_STATUS_DEAD",
		planev1.OutcomeKind(cluster.OutcomeFlipped):    "OUTCOME_KIND_FLIPPED",
		planev1.OutcomeKind(cluster.OutcomeForced):     "OUTCOME_KIND_FORCED",
		planev1.OutcomeKind(cluster.OutcomeCancelled):  "OUTCOME_KIND_CANCELLED",
		planev1.BalanceBy(cluster.BalanceByPartitions): "BALANCE_BY_PARTITIONS",
		planev1.BalanceBy(cluster.BalanceByBytes):      "BALANCE_BY_BYTES",
	} {
		if number.String() != name {
			t.Errorf("%s is sent as %s", name, number)
		}
	}
	if got, want := len(planev1.EventKind_name)-1, len(cluster.EventKinds()); got != want {
		t.Errorf("the API has %d kinds of events, the vocabulary %d", got, want)
	}
	for _, k := range cluster.EventKinds() {
		if got, want := planev1.EventKind(k).String(), "EVENT_KIND_"+strings.ToUpper(k.String()); got != want {
			t.Errorf("kind %d is %s, want %s", k, got, want)
		}
	}
	for k := cluster.ActorOperator; k <= cluster.ActorAgent; k++ {
		if got, want := planev1.ActorKind(k).String(), "ACTOR_KIND_"+strings.ToUpper(k.String()); got != want {
			t.Errorf("actor %d is %s, want %s", k, got, want)
		}
	}
	if got, want := len(planev1.ActorKind_name)-1, int(cluster.ActorAgent); got != want {
		t.Errorf("the API has %d kinds of actors, the vocabulary %d", got, want)
	}
}
