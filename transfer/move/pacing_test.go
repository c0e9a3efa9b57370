package move

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// workload is a partition that is written at a constant rate while it is copied. Rates are in bytes per second.
type workload struct {
	size, writes, pacedRate, fullRate float64
	settings                          cluster.Settings
}

// catchUp runs the passes of a move, and returns the bytes that the freeze has to copy and how many passes were paced.
func (w workload) catchUp(t *testing.T, pacing bool) (tail float64, pacedPasses int) {
	s := New(cluster.PartitionID{}, 1, "a")
	step := func(e Event) { s, _ = Step(s, Input{Settings: w.settings, Pacing: pacing, Event: e}) }
	tail = w.size
	step(Started{})
	step(Begun{Measured: Measured{Missing: cluster.Bytes(tail)}})
	for s.Phase == Copying {
		rate := w.fullRate
		if pacing && !s.Unpaced {
			rate = w.pacedRate
			pacedPasses++
		}
		seconds := tail / rate
		step(Copied{Bytes: cluster.Bytes(tail), Elapsed: time.Duration(seconds * float64(time.Second))})
		tail = w.writes * seconds
		step(Measured{Missing: cluster.Bytes(tail)})
	}
	if s.Phase != Preparing || s.Unpaced != pacing {
		t.Fatalf("%+v: phase %s, unpaced: %t", w, s.Phase, s.Unpaced)
	}
	return tail, pacedPasses
}

func TestPacingDoesNotLengthenTheFreeze(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 2000 {
		w := workload{size: float64(int64(1) << (16 + rng.IntN(24))), fullRate: 500e6}
		w.settings = cluster.DefaultSettings()
		w.writes, w.pacedRate = rng.Float64()*rng.Float64()*w.fullRate/2, 8e6+rng.Float64()*rng.Float64()*400e6
		without, _ := w.catchUp(t, false)
		with, _ := w.catchUp(t, true)
		if longer := (with - without) / w.fullRate; longer > 2*shortTail.Seconds() {
			t.Fatalf("%+v: the tail is %.0f bytes instead of %.0f", w, with, without)
		}
	}
}

func TestPacingLastsWhileTheTailHalves(t *testing.T) {
	for _, c := range []struct {
		writes float64
		want   int
	}{{0, 1}, {1e6, 3}, {10e6, 5}, {60e6, 1}, {200e6, 1}} {
		w := workload{size: 100e9, writes: c.writes, pacedRate: 100e6, fullRate: 500e6}
		w.settings = cluster.DefaultSettings()
		w.settings.MaxPasses = 2 // counts only the passes at full speed
		if _, got := w.catchUp(t, true); got != c.want {
			t.Errorf("at %.0f bytes written per second, %d passes are paced, want %d", c.writes, got, c.want)
		}
	}
}

func TestAFailedStandbyIsNotPacedAgain(t *testing.T) {
	s := New(cluster.PartitionID{}, 1, "a")
	s.StandbyErrors = []uint64{1}
	for _, e := range []Event{Started{}, Begun{Warm: true, Measured: Measured{Missing: 1 << 30}}} {
		s, _ = Step(s, Input{Settings: cluster.DefaultSettings(), Pacing: true, Event: e})
	}
	if s.Phase != Copying || !s.Unpaced {
		t.Errorf("phase %s, unpaced: %t", s.Phase, s.Unpaced)
	}
}

// The next attempt reuses the freeze, so clients wait for its passes.
func TestARestartDuringTheFreezeDoesNotPaceAgain(t *testing.T) {
	for phase, handoff := range map[Phase]cluster.Handoff{Copying: 0, CopyingTail: 1} {
		s := New(cluster.PartitionID{}, 1, "a")
		s.Phase, s.Handoff = phase, handoff
		for _, e := range []Event{Started{}, Begun{Measured: Measured{Missing: 1 << 30}}} {
			s, _ = Step(s, Input{Settings: cluster.DefaultSettings(), Pacing: true, Event: e})
		}
		if s.Phase != Copying || s.Unpaced != (handoff != 0) {
			t.Errorf("after a restart while %s: phase %s, unpaced: %t", phase, s.Phase, s.Unpaced)
		}
	}
}

func TestOutrun(t *testing.T) {
	for _, c := range []struct {
		written, received uint64
		want              bool
	}{{1 << 20, 0, false}, {20 << 20, 100 << 20, true}, {20 << 20, 1 << 30, false}, {1 << 30, 4 << 30, true}} {
		if got := Outrun(c.written, c.received); got != c.want {
			t.Errorf("Outrun(%d, %d) = %t", c.written, c.received, got)
		}
	}
}
