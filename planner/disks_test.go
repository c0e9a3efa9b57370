package planner

import "testing"

func TestOnlyFreeBytesLimitMovesWithoutMarks(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for _, c := range []struct {
		name        string
		high        int
		total, free Bytes
		draining    bool
		moves       int
	}{
		{"the default marks", 90, 200 * gib, 6 * gib, false, 0},
		{"the highest marks", 99, 200 * gib, 6 * gib, false, 0},
		{"a disk that is 97 % full", 100, 200 * gib, 6 * gib, false, 1},
		{"balancing up to the margin", 100, 200 * gib, 612 * mib, false, 1},
		{"balancing into the margin", 100, 200 * gib, 611 * mib, false, 0},
		{"up to the margin of a small disk", 100, 1000 * mib, 150 * mib, false, 1},
		{"into the margin of a small disk", 100, 1000 * mib, 149 * mib, false, 0},
		{"a drain into the margin", 100, 200 * gib, 200 * mib, true, 2},
		{"a drain that does not fit", 100, 200 * gib, 99 * mib, true, 0},
	} {
		r := Plan(View{
			Nodes: []Node{
				{ID: "a", Alive: true, Draining: c.draining, DiskTotal: c.total, DiskFree: c.free},
				{ID: "b", Alive: true, DiskTotal: c.total, DiskFree: c.free},
			},
			Partitions: []Partition{
				{ID: PartitionID{Topic: 1}, Owner: "a", Bytes: 100 * mib},
				{ID: PartitionID{Topic: 1, Index: 1}, Owner: "a", Bytes: 100 * mib},
			},
		}, Limits{HighDiskPercent: c.high})
		if len(r.Moves) != c.moves || c.high == 100 && len(r.Relief) > 0 {
			t.Errorf("%s: want %d moves, got\n%s", c.name, c.moves, formatResult(r))
		}
	}
}
