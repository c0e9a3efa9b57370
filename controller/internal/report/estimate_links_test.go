package report

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/planner"
)

// queuedFleet returns 64 nodes and 64 waiting moves of 10 MiB among some of them. The sources are draining. Two moves
// have just shared a link of 1 MiB/s, and an empty partition is moving.
func queuedFleet(sources, destinations int) *snapshot.Cluster {
	c := &snapshot.Cluster{State: snapshot.State{Settings: cluster.DefaultSettings()}}
	c.Live.Now, c.Live.Sizes = time.Unix(1000, 0), map[cluster.PartitionID]cluster.Bytes{}
	for n := range 64 {
		id := cluster.NodeID(fmt.Sprintf("n%02d", n))
		c.Nodes = append(c.Nodes, cluster.Node{ID: id, Status: cluster.NodeAlive, Draining: n < sources})
	}
	for k := range 64 {
		p, from, to := cluster.PartitionID{Index: uint32(k)}, c.Nodes[k%sources].ID, c.Nodes[63-k%destinations].ID
		c.Assignments = append(c.Assignments, cluster.Assignment{Partition: p, Owner: from})
		c.Live.Sizes[p] = 10 * mib
		c.Plan.Queues = append(c.Plan.Queues,
			planner.Queue{Node: from, Out: 1, BytesOut: 10 * mib}, planner.Queue{Node: to, In: 1, BytesIn: 10 * mib})
	}
	c.Assignments = append(c.Assignments, cluster.Assignment{
		Partition: cluster.PartitionID{Index: 64}, Owner: "n00", Target: "n63", MoveID: 1, MoveStartedAt: c.Live.Now,
	})
	c.Plan.Waiting, c.Plan.WaitingBytes = 64, 640*mib
	for _, to := range []cluster.NodeID{"n62", "n63"} {
		c.RecentMoves = append(c.RecentMoves, cluster.MoveRecord{
			Source: "n00", Destination: to, EndedAt: c.Live.Now,
			Stats: cluster.MoveStats{Bytes: mib / 2, Duration: time.Second},
		})
	}
	return c
}

func TestEstimateFollowsTheBottleneck(t *testing.T) {
	for name, tc := range map[string]struct {
		sources, destinations int
		slots                 uint32
		seconds               float64
		hint                  string
	}{
		"one source":      {1, 32, 8, 640, ""},
		"one destination": {32, 1, 8, 640, ""},
		"the slots":       {16, 32, 8, 80, "max_in_flight_moves=16, these moves would be up to 2.0 times"},
		"enough slots":    {16, 32, 16, 40, ""},
		"a small gain":    {16, 32, 15, 42.7, ""},
		"a short job":     {32, 32, 24, 26.7, ""},
	} {
		c := queuedFleet(tc.sources, tc.destinations)
		c.Settings.MaxInFlightMoves = tc.slots
		e := estimate(c, currentWorkload(c, nil))
		if math.Abs(e.Eta.AsDuration().Seconds()-tc.seconds) > 0.1 || e.RemainingBytes != 640*mib ||
			!strings.Contains(e.Hint, tc.hint) || (e.Hint == "") != (tc.hint == "") {
			t.Errorf("%s: got %v, want %g s and the hint %q", name, e, tc.seconds, tc.hint)
		}
	}
}

func TestHintNeedsNoRate(t *testing.T) {
	c := queuedFleet(32, 32)
	c.RecentMoves = nil
	if e := estimate(c, currentWorkload(c, nil)); e.Eta != nil || !strings.Contains(e.Hint, "up to 4.0 times") {
		t.Errorf("got %v", e)
	}
}

func TestDrainEstimateIncludesOtherDrains(t *testing.T) {
	c := queuedFleet(16, 32)
	e := estimate(c, currentWorkload(c, func(id cluster.NodeID) bool { return id == "n00" }))
	if e.Eta.AsDuration().Round(time.Second) != 80*time.Second || e.RemainingBytes != 40*mib {
		t.Errorf("got %v, want 80 s for 40 MiB", e)
	}
}

func TestSmallDrainDoesNotWaitForALargeOne(t *testing.T) {
	for slots, want := range map[uint32]time.Duration{1: 100_640, 2: 600, 6: 120, 16: 40} {
		c := queuedFleet(16, 32)
		c.Settings.MaxInFlightMoves = slots
		c.Plan.Queues = append(c.Plan.Queues, planner.Queue{Node: "n01", Out: 100, BytesOut: 100_000 * mib})
		e := estimate(c, currentWorkload(c, func(id cluster.NodeID) bool { return id == "n00" }))
		if got := e.Eta.AsDuration().Round(time.Second); got != want*time.Second {
			t.Errorf("%d slots: got %s, want %s", slots, got, want*time.Second)
		}
	}
}

// copy_rate_per_node limits each destination, so a source is as fast as max_moves_per_node destinations together.
func TestThrottledSourceFeedsSeveralDestinations(t *testing.T) {
	for name, tc := range map[string]struct {
		sources int
		slots   uint32
		limit   cluster.Bytes
		seconds float64
		hint    string
	}{
		"one source":               {1, 8, mib / 2, 320, ""},
		"one source and one slot":  {1, 1, mib / 2, 1280, "=4, these moves would be up to 4.0 times"},
		"fewer sources than slots": {4, 8, mib / 2, 160, "=16, these moves would be up to 2.0 times"},
		"the suggested slots":      {4, 16, mib / 2, 80, ""},
		"a limit above the links":  {4, 8, 100 * mib, 160, ""},
	} {
		c := queuedFleet(tc.sources, 32)
		c.Settings.MaxInFlightMoves, c.Settings.CopyRatePerNode = tc.slots, tc.limit
		e := estimate(c, currentWorkload(c, nil))
		if math.Abs(e.Eta.AsDuration().Seconds()/tc.seconds-1) > 0.01 ||
			!strings.Contains(e.Hint, tc.hint) || (e.Hint == "") != (tc.hint == "") {
			t.Errorf("%s: got %v, want %g s and the hint %q", name, e, tc.seconds, tc.hint)
		}
	}
}

func TestTotalRateOmitsDestinationsThatWaitForASlot(t *testing.T) {
	c := queuedFleet(2, 2)
	recent := liveness.Session{Rate: mib, RateAt: c.Live.Now}
	c.Live.Sessions = map[cluster.NodeID]liveness.Session{"n62": recent, "n63": recent}
	if e := estimate(c, currentWorkload(c, nil)); e.BytesPerSecond != mib {
		t.Errorf("got %v, want the rate of the one move in flight", e)
	}
}

func TestSlowDestinationKeepsItsOwnRate(t *testing.T) {
	now := time.Unix(1000, 0)
	measured := measureLinks([]copySpan{
		{source: "a", destination: "b", from: now.Add(-linkWindow), to: now, rate: 100, steady: true},
		{source: "c", destination: "d", from: now.Add(-linkWindow), to: now, rate: 10, steady: true},
	}, now)
	d := remainingWork{in: map[cluster.NodeID]nodeWork{"b": {1000, 1}, "d": {1000, 1}}}
	if got := d.secondsOn(measured, 8); got != 100 {
		t.Errorf("got %g s on %+v, want 100", got, measured)
	}
}

func TestUnreportedProgressShortensOnlyItsOwnWork(t *testing.T) {
	d := remainingWork{
		in: map[cluster.NodeID]nodeWork{"b": {1000, 1}}, out: map[cluster.NodeID]nodeWork{"a": {1000, 1}},
	}
	now := d.extrapolated([]copySpan{
		{source: "a", destination: "b", left: 1000, quiet: 3 * time.Second},
		{source: "other", destination: "b", left: 1000, quiet: time.Second, rate: 50},
	}, 200)
	if now.in["b"].bytes != 700 || now.out["a"].bytes != 700 || d.criticalBytes(8) != 1000 {
		t.Errorf("got %+v from %+v", now, d)
	}
}

// The rate of a young move is its mean since the start, so it must be weighed against every move that has shared the
// link since then.
func TestSpanCoversThePeriodOfItsRate(t *testing.T) {
	const young = 15 * time.Second
	for age, want := range map[time.Duration]time.Duration{young: young, time.Minute: linkWindow} {
		c := queuedFleet(1, 1)
		c.Assignments[64].MoveID, c.Assignments[64].MoveStartedAt = 1, c.Live.Now.Add(-age)
		spans := copySpans(c)
		if last := spans[len(spans)-1]; last.to.Sub(last.from) != want {
			t.Errorf("a move of age %s has the span %+v, want one of %s", age, last, want)
		}
	}
}

func TestFlippedMoveCountsBeforeItsStatisticsArrive(t *testing.T) {
	c := queuedFleet(1, 1)
	m := &c.RecentMoves[0]
	c.Live.Sizes[m.Partition] = m.Stats.Bytes
	m.Kind, m.StartedAt, m.Stats = cluster.OutcomeFlipped, m.EndedAt.Add(-m.Stats.Duration), cluster.MoveStats{}
	if got := measureLinks(copySpans(c), c.Live.Now).rate; got != mib {
		t.Errorf("the link's rate is %g, want 1 MiB/s", got)
	}
}
