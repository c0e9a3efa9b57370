package fstree

import (
	"slices"
	"testing"
)

func TestWithoutKeepsRangesThatAreOnlyPartlyCovered(t *testing.T) {
	got := Without(Allocation("0-4,10-20,22-24,30-40,50-60").Ranges(60), Allocation("0-4,12-25,30-35").Ranges(60))
	if want := Allocation("10-20,30-40,50-60").Ranges(60); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
