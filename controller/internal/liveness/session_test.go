package liveness

import (
	"math"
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
