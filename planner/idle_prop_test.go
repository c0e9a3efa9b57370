package planner

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// TestIdleTopicsHaveNothing: a topic that a stage passes over has nothing for it: no node above its share has as much
// of the topic as the stage takes from, or no receiver as little as it gives to.
func TestIdleTopicsHaveNothing(t *testing.T) {
	passed := 0
	check := func(t *rapid.T) {
		w := drawWorld(t, options{inFlight: true, draining: true, dead: true, weights: true})
		b, lim := NewBoard(w.View), drawLimits(t)
		for range 5 {
			b.Plan(lim) // what is known of topics is not known of another plan's
			disturb(t, w, b, false)
		}
		s := newState(&b.facts, lim)
		if len(s.recv) == 0 {
			return
		}
		s.boundByRoom()
		s.shares()
		for _, st := range leavingStages {
			s.sweepLeaving(st)
		}
		for _, st := range surplusStages {
			for ti := range s.topics {
				if topic := &s.topics[ti]; s.isIdle(topic, st) {
					passed++
					s.enter(topic)
					takes := slices.ContainsFunc(s.recv, func(n int32) bool {
						return s.excess[n] > 0 && s.isAbove(n, topic, st.from)
					})
					gives := slices.ContainsFunc(s.recv, func(n int32) bool {
						return s.isBelow(n, s.ceiling(topic, st.to))
					})
					s.leave(topic)
					if takes && gives {
						t.Fatalf("%+v passes over topic %d:\n%s", st, topic.id, w.show())
					}
				}
			}
			s.sweepSurplus(st)
		}
	}
	for range 30 {
		rapid.Check(t, check)
	}
	if passed == 0 {
		t.Error("no topic was ever passed over")
	}
}
