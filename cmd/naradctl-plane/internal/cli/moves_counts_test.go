package cli

import (
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestAWaitingMoveIsCounted(t *testing.T) {
	got := moveCounts(&planev1.ListMovesResponse{
		Moves:    []*planev1.Move{{Progress: &planev1.MoveProgress{Phase: planev1.MovePhase_MOVE_PHASE_WAITING}}},
		Estimate: &planev1.Estimate{MovesInFlight: 1},
	})
	if want := "1 in flight (1 waiting to retry), 0 not started"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
