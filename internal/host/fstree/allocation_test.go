package fstree

import (
	"slices"
	"testing"
)

func TestWithoutRemovesEveryOverlap(t *testing.T) {
	ranges, others := Allocation("0-4,10-20,22-24,30-40,50-60"), Allocation("0-4,12-25,30-35,37-38,40-50")
	got := without(ranges.Ranges(60), others.Ranges(60))
	if want := Allocation("10-12,35-37,38-40,50-60").Ranges(60); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
