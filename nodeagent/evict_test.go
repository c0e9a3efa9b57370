package nodeagent

import (
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestEvictionTakesTheOldestAuditedCopiesOfOneDisk(t *testing.T) {
	const disk = 1
	held := func() []heldCopy {
		copies := []heldCopy{
			{disk: disk}, // not audited, or its owner is dead
			{disk: 2, evictable: true},
			{disk: disk, evictable: true, stuck: true, evicted: "earlier"},
			{disk: disk, evictable: true},
			{disk: disk, evictable: true, evicted: "earlier"},
			{disk: disk, evictable: true},
			{disk: disk, evictable: true},
		}
		for i := range copies {
			copies[i].Partition.Index, copies[i].bytes = uint32(i), 10
		}
		return copies
	}
	for excess, want := range map[cluster.Bytes][]uint32{0: nil, 10: nil, 11: {3}, 30: {3, 5}, 1000: {3, 5, 6}} {
		copies := held()
		var got []uint32
		for _, p := range evict(copies, disk, excess, "now") {
			got = append(got, p.Index)
		}
		if !slices.Equal(got, want) {
			t.Errorf("an excess of %d evicts %v, want %v", excess, got, want)
		}
		if again := evict(copies, disk, excess, "now"); again != nil {
			t.Errorf("an excess of %d evicts %v while the first deletions are still running", excess, again)
		}
	}
}
