package planner

import (
	"testing"

	"pgregory.net/rapid"
)

// Plans converge although a link has failed, and use that link only for a drain without another receiver.
func TestFailedLinkIsTheLastChoice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t, options{draining: true, weights: true})
		from := &w.Nodes[rapid.IntRange(0, len(w.Nodes)-1).Draw(t, "from")]
		to := rapid.SampledFrom(w.Nodes).Draw(t, "to").ID
		from.FailedTargets = "unknown " + string(to)
		receivers := len(filter(w.Nodes, func(n Node) bool { return !n.Draining }))
		w.settle(t, Limits{MaxInFlight: 3, ByBytes: rapid.Bool().Draw(t, "by bytes")}, func(r Result) {
			for _, m := range r.Moves {
				if m.From == from.ID && m.To == to && (!from.Draining || receivers > 1) {
					t.Fatalf("%s uses the failed link:\n%s", formatMove(m), w.show())
				}
			}
		})
		for _, p := range w.Partitions {
			if w.node(p.Owner).Draining && receivers > 0 {
				t.Fatalf("%s stays on a draining node:\n%s", p.ID, w.show())
			}
		}
	})
}

func TestCrashingNodeIsTheLastChoice(t *testing.T) {
	for other, want := range map[Node]NodeID{
		{ID: "c", Alive: true}: "c", {ID: "c", Alive: true, Settling: true}: "c", {ID: "c"}: "b",
	} {
		r := Plan(View{
			Nodes:      []Node{{ID: "a", Alive: true, Draining: true}, {ID: "b", Alive: true, Crashing: true}, other},
			Partitions: []Partition{{ID: PartitionID{Topic: 1}, Owner: "a"}},
		}, Limits{})
		if len(r.Moves) != 1 || r.Moves[0].To != want {
			t.Errorf("with %+v, want a move to %s:\n%s", other, want, formatResult(r))
		}
	}
}
