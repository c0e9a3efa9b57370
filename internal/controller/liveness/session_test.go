package liveness

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const mib = 1 << 20

// The rate comes from two consecutive reports. A move that ended between them counts as fully copied, and an interval
// that began idle is ignored.
func TestDestinationRateFromReports(t *testing.T) {
	m := func(id cluster.MoveID, done cluster.Bytes) cluster.MoveProgress {
		return cluster.MoveProgress{MoveID: id, Done: done * mib, Total: 100 * mib, Phase: cluster.PhaseCatchingUp}
	}
	e := &session{}
	now := time.Unix(1000, 0)
	step := func(before, after []cluster.MoveProgress) float64 {
		now = now.Add(2 * time.Second)
		e.observeRate(before, after, now, 2*time.Second)
		return e.CopyRate(now) / mib
	}
	if r := step(nil, []cluster.MoveProgress{m(1, 10)}); r != 0 {
		t.Errorf("after the first report of a move: %g", r)
	}
	if r := step([]cluster.MoveProgress{m(1, 10)}, []cluster.MoveProgress{m(1, 30)}); r != 10 {
		t.Errorf("20 MiB in 2 s: %g MiB/s", r)
	}
	// The first move finished its remaining 70 MiB, and the second began.
	if r := step([]cluster.MoveProgress{m(1, 30)}, []cluster.MoveProgress{m(2, 10)}); r <= 10 || r >= 40 {
		t.Errorf("80 MiB in 2 s after 10 MiB/s, smoothed: %g MiB/s", r)
	}
	for range 30 {
		step([]cluster.MoveProgress{m(2, 10)}, []cluster.MoveProgress{m(2, 14)})
	}
	if r := e.CopyRate(now) / mib; math.Abs(r-2) > 0.1 {
		t.Errorf("after a minute at 2 MiB/s: %g", r)
	}
	if r := e.CopyRate(now.Add(rateAge + time.Second)); r != 0 {
		t.Errorf("a rate of long ago counts: %g", r)
	}
}

// Two heartbeats of the same attempt give a rate. A change of attempt or phase gives none, and a heartbeat without
// progress keeps the previous rate.
func TestRatesAreKnownDuringTheFirstPass(t *testing.T) {
	m := func(done, rate cluster.Bytes, attempt uint32, phase cluster.MovePhase) []cluster.MoveProgress {
		return []cluster.MoveProgress{
			{MoveID: 7, Done: done, Total: 100, BytesPerSecond: rate, Attempt: attempt, Phase: phase},
		}
	}
	for name, tc := range map[string]struct {
		now, before []cluster.MoveProgress
		want        cluster.Bytes
	}{
		"measured":          {m(50, 0, 1, cluster.PhaseCatchingUp), m(10, 0, 1, cluster.PhaseCatchingUp), 20},
		"over its own":      {m(50, 3, 1, cluster.PhaseCatchingUp), m(10, 3, 1, cluster.PhaseCatchingUp), 20},
		"no progress":       {m(50, 0, 1, cluster.PhaseCatchingUp), m(50, 20, 1, cluster.PhaseCatchingUp), 20},
		"first heartbeat":   {m(50, 0, 1, cluster.PhaseCatchingUp), nil, 0},
		"another attempt":   {m(50, 0, 2, cluster.PhaseCatchingUp), m(10, 5, 1, cluster.PhaseCatchingUp), 0},
		"another phase":     {m(50, 4, 1, cluster.PhaseFrozen), m(10, 5, 1, cluster.PhaseCatchingUp), 4},
		"resumed from less": {m(5, 0, 1, cluster.PhaseCatchingUp), m(10, 5, 1, cluster.PhaseCatchingUp), 5},
	} {
		t.Run(name, func(t *testing.T) {
			given := append([]cluster.MoveProgress(nil), tc.now...)
			got := withRates(tc.now, tc.before, 2*time.Second)
			if got[0].BytesPerSecond != tc.want {
				t.Errorf("got %d, want %d", got[0].BytesPerSecond, tc.want)
			}
			if !slices.Equal(given, tc.now) {
				t.Errorf("the report was changed: %v", tc.now)
			}
		})
	}
}
