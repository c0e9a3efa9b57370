package planner

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// isIdle is sound: if a stage skips a topic, the topic has no eligible source or no eligible destination.
func TestSkippedTopicsHaveNoCandidates(t *testing.T) {
	passed := 0
	check := func(t *rapid.T) {
		w := drawWorld(t, options{inFlight: true, draining: true, dead: true, weights: true})
		b, lim := NewBoard(w.View), drawLimits(t)
		for range 5 {
			b.Plan(lim) // leaves per-topic state that the next plan must reset
			disturb(t, w, b, false)
		}
		s := newState(&b.facts, lim)
		if len(s.receivers) == 0 {
			return
		}
		s.boundBySpace()
		s.computeShares()
		for _, st := range leavingStages {
			s.sweepLeaving(st)
		}
		for _, st := range surplusStages {
			for ti := range s.topics {
				if topic := &s.topics[ti]; s.isIdle(topic, st) {
					passed++
					s.enter(topic)
					takes := slices.ContainsFunc(s.receivers, func(n int32) bool {
						return s.shares.excess[n] > 0 && s.isAbove(n, topic, st.from)
					})
					gives := slices.ContainsFunc(s.receivers, func(n int32) bool {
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
