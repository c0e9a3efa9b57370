package cluster

import (
	"testing"

	"pgregory.net/rapid"
)

// TestOffsetRangesAreASet compares OffsetRanges with a map of offsets.
func TestOffsetRangesAreASet(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const end = 40
		offset := func(name string) Offset { return Offset(rapid.IntRange(0, end).Draw(t, name)) }
		want := map[Offset]bool{}
		var r OffsetRanges
		check := func(r OffsetRanges, from, to Offset) {
			if !r.Valid(from, to) {
				t.Fatalf("%v is no set within [%d, %d)", r, from, to)
			}
			for o := range Offset(end + 2) {
				if r.Has(o) != (want[o] && o >= from && o < to) {
					t.Fatalf("%v within [%d, %d): Has(%d) is %t, added were %v", r, from, to, o, r.Has(o), want)
				}
			}
		}
		for range rapid.IntRange(0, 60).Draw(t, "count") {
			o := offset("add")
			r, want[o] = r.Add(o), true
			check(r, 0, end+1)
		}
		from, to := offset("from"), offset("to")
		check(r.Within(from, max(from, to)), from, max(from, to))
		check(r, 0, end+1)
		free, until := r.Next(from, end+1)
		for o := from; o < free; o++ {
			if !want[o] {
				t.Fatalf("Next(%d) of %v is %d, %d is free", from, r, free, o)
			}
		}
		for o := free; o < until; o++ {
			if want[o] {
				t.Fatalf("Next(%d) of %v is %d to %d, %d is in", from, r, free, until, o)
			}
		}
	})
}
