package sim

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestEventsRunInOrder(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var h eventHeap
	var sorted []event
	for order := range uint64(5000) {
		e := event{at: time.Duration(rng.IntN(50)), order: order}
		h.push(e)
		i := slices.IndexFunc(sorted, func(other event) bool { return other.at > e.at })
		if i < 0 {
			i = len(sorted)
		}
		sorted = slices.Insert(sorted, i, e)
		for len(h) > 0 && rng.IntN(2) == 0 {
			if got := h.pop(); got.order != sorted[0].order {
				t.Fatalf("event %d runs before %d", got.order, sorted[0].order)
			}
			sorted = sorted[1:]
		}
	}
}
