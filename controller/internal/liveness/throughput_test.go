package liveness

import (
	"slices"
	"testing"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// copyFor reports a constant rate every two seconds, starting at from with the given count.
func copyFor(h *copyHistory, from time.Time, d time.Duration, count, rate uint64) {
	for at := from; at.Before(from.Add(d)); at = at.Add(2 * time.Second) {
		before, after := count, count+2*rate
		h.observe(&planev1.HeartbeatRequest{CopiedBytes: &before}, &planev1.HeartbeatRequest{CopiedBytes: &after},
			at, at.Add(2*time.Second))
		count = after
	}
}

func TestThroughputIsTheSumOfTheNodesRates(t *testing.T) {
	origin := time.Unix(1000, 0)
	h := &copyHistory{origin: origin}
	if got := h.read(origin.Add(time.Second)); len(got.Rates) != 0 {
		t.Errorf("rates before the first interval has ended: %v", got.Rates)
	}
	copyFor(h, origin.Add(5*time.Second), 10*time.Second, 0, 100)
	copyFor(h, origin.Add(11*time.Second), 4*time.Second, 1<<40, 1000)
	// The first report to a leader includes what the node copied under earlier ones.
	earlier := uint64(1 << 40)
	h.observe(nil, &planev1.HeartbeatRequest{CopiedBytes: &earlier}, time.Time{}, origin.Add(time.Second))
	got := h.read(origin.Add(26 * time.Second))
	if want := []uint64{0, 100, 900, 0}; !slices.Equal(got.Rates, want) || got.Start != origin || got.Incomplete {
		t.Errorf("got %+v, want %v", got, want)
	}
}

func TestThroughputCoversOneHour(t *testing.T) {
	origin := time.Unix(1000, 0)
	h := &copyHistory{origin: origin}
	copyFor(h, origin, 90*time.Minute, 0, 7)
	olderAgent := &planev1.HeartbeatRequest{Moves: []*planev1.MoveProgress{{}}}
	h.observe(olderAgent, olderAgent, origin, origin.Add(45*time.Minute))
	for _, c := range []struct {
		now, copying time.Duration
		incomplete   bool
	}{{90 * time.Minute, time.Hour, true}, {2*time.Hour + ThroughputStep, 30 * time.Minute, false}} {
		got := h.read(origin.Add(c.now))
		want := make([]uint64, time.Hour/ThroughputStep)
		for i := range c.copying / ThroughputStep {
			want[i] = 7
		}
		if !slices.Equal(got.Rates, want) || got.Incomplete != c.incomplete ||
			got.Start != origin.Add(c.now-time.Hour-ThroughputStep) {
			t.Errorf("after %s: %+v", c.now, got)
		}
	}
}
