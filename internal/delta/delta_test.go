package delta

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
)

type item struct{ key, value int }

func TestApplyInvertsAMinimalDiff(t *testing.T) {
	order := Order[item, int]{Key: func(i *item) int { return i.key }, Compare: cmp.Compare[int]}
	rng := rand.New(rand.NewPCG(1, 2))
	list := func() (items []item) {
		for key := range rng.IntN(12) {
			if rng.IntN(3) > 0 {
				items = append(items, item{key, rng.IntN(2)})
			}
		}
		return items
	}
	for range 2000 {
		before, after := list(), list()
		changed, removed := order.Diff(before, after, func(a, b *item) bool { return *a == *b })
		if got := order.Apply(before, changed, removed); !slices.Equal(got, after) {
			t.Fatalf("%v became %v, want %v", before, got, after)
		}
		for _, c := range changed {
			if i, found := order.Find(after, c.key); !found || after[i] != c || slices.Contains(before, c) {
				t.Fatalf("%v is not a change from %v to %v", c, before, after)
			}
		}
	}
}
