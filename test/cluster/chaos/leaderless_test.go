package main

import (
	"slices"
	"testing"
	"time"
)

func TestLeaderInvariant(t *testing.T) {
	// Each letter is a sample after 5 s: a leader answers (a), none does (n), or no majority is healthy (m). A dot is a
	// stall of the machine, in which no sample is taken.
	for samples, want := range map[string][]int{
		"aaaaaaaa":   nil,
		"annnannna":  nil,
		"ammmmmmnnn": nil,
		"an.....nn":  nil,
		"annnnnnn":   {4},
		"mnnnnannnn": {4, 9},
	} {
		var v leaderInvariant
		var got []int
		for i, kind := range samples {
			if kind != '.' && v.observe(time.Unix(1000+5*int64(i), 0), kind == 'a', kind != 'm') {
				got = append(got, i)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: violations at samples %v, want %v", samples, got, want)
		}
	}
}
