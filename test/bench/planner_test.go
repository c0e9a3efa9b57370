package main

import "testing"

// TestModelIsMeasured checks that the synthetic cluster is balanced, and that a drain moves each partition once.
func TestModelIsMeasured(t *testing.T) {
	checkModel(t, 1)
	checkModel(t, 10)
}

func checkModel(t *testing.T, pools int) {
	f, err := measurePlanner(100, 20_000, pools)
	if err != nil {
		t.Fatal(err)
	}
	if f.Moves != 1000 || f.Least != 1000 || f.Left != 0 {
		t.Fatalf("five of 100 nodes with 200 partitions each leave: %d moves, least %d, %d left",
			f.Moves, f.Least, f.Left)
	}
	if f.Build <= 0 || f.Leave <= 0 || f.BytesEach < 20 || f.BytesEach > 1000 {
		t.Fatalf("%+v", f)
	}
}

// TestWholePlansAreMeasured checks that every shape gets the minimum number of moves, and at least one.
func TestWholePlansAreMeasured(t *testing.T) {
	for _, s := range planShapes {
		w, err := measureWhole(s, 10, 2003)
		if err != nil {
			t.Fatal(err)
		}
		if w.Moves == 0 || w.Moves != w.Least || w.Time <= 0 || w.Allocations == 0 {
			t.Errorf("%s: %+v", s.Name, w)
		}
	}
}

func TestLeastMoves(t *testing.T) {
	for _, c := range []struct {
		counts []int
		want   int
	}{
		{[]int{5, 5, 5}, 0},
		{[]int{6, 5, 5}, 0},
		{[]int{7, 5, 4}, 1},
		{[]int{16, 0, 0}, 10},
		{[]int{8, 8, 0}, 5},
	} {
		parts := 0
		for _, n := range c.counts {
			parts += n
		}
		if got := leastMoves(c.counts, parts); got != c.want {
			t.Errorf("%v: %d moves, want %d", c.counts, got, c.want)
		}
	}
}
