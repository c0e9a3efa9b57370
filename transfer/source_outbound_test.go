package transfer

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/pacing"
	"github.com/naradctl/naradctl-plane/transfer/handoff"
)

func TestLateRequestDoesNotPaceAFreeze(t *testing.T) {
	o := &outbound{src: &Source{}}
	o.src.cfg.Pacer = pacing.New()
	// The last step is the next attempt, after the freeze has expired.
	for _, phase := range []handoff.Phase{handoff.Marked, handoff.Freezing, handoff.Frozen, handoff.Marked} {
		o.snapshot.Store(&handoff.State{Phase: phase})
		o.paceResponse(t.Context(), true)
		if got, want := o.pacing.Paced(), phase == handoff.Marked; got != want {
			t.Errorf("in phase %v, paced is %t, want %t", phase, got, want)
		}
	}
}
