package fstree

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

const (
	// minRange is the shortest range that an Allocation lists. A copy leaves no shorter run of zeros unwritten, except
	// at the end of a file.
	minRange = 64 << 10
	// maxRanges bounds an Allocation.
	maxRanges = 10_000
)

// Allocation records which ranges of a file occupy disk space, whether or not they were written. It is empty if that is
// the whole file, "none", or a list such as "0-65536,1048576-2097152". A range may lie beyond the end of the file.
type Allocation string

// Range is a part of a file. To is exclusive.
type Range struct{ From, To int64 }

// Reserved returns the disk space allocated beyond the file's size, or zero if that is less than minRange.
func (i Info) Reserved() int64 {
	if i.Excess < minRange {
		return 0
	}
	return i.Excess
}

// AllocationOf returns the Allocation of an open file. It makes no system call for an ordinary file.
func AllocationOf(f Descriptor, info Info) Allocation {
	if info.Allocated == info.Size && info.Reserved() == 0 {
		return ""
	}
	ranges, err := allocatedRanges(f)
	if tailIsSpeculative(f) {
		ranges = without(ranges, []Range{{info.Size, math.MaxInt64}})
	}
	if err != nil && info.Allocated == info.Size {
		return ""
	}
	// Without a list of extents, derive the ranges from the holes. This misses reserved ranges that were never written.
	if err != nil {
		ranges = nil
		var at int64
		for from, to := range Holes(f, info.Size, minRange) {
			ranges, at = append(ranges, Range{at, from}), to
		}
		if at > 0 { // otherwise the file system compresses, or cannot report holes
			ranges = append(ranges, Range{at, info.Size})
		}
	}
	return encodeRanges(ranges)
}

func encodeRanges(ranges []Range) Allocation {
	ranges = slices.DeleteFunc(ranges, func(r Range) bool { return r.To-r.From < minRange })
	var texts []string
	for _, r := range ranges[:min(len(ranges), maxRanges)] {
		texts = append(texts, fmt.Sprintf("%d-%d", r.From, r.To))
	}
	return Allocation(cmp.Or(strings.Join(texts, ","), "none"))
}

// Ranges returns the allocated ranges of a file of the given size. It skips what it cannot parse.
func (a Allocation) Ranges(size int64) (ranges []Range) {
	if a == "" && size > 0 {
		return []Range{{0, size}}
	}
	for text := range strings.SplitSeq(string(a), ",") {
		var r Range
		if _, err := fmt.Sscanf(text, "%d-%d", &r.From, &r.To); err == nil && 0 <= r.From && r.From < r.To {
			ranges = append(ranges, r)
		}
	}
	return ranges
}

// Unallocated returns the parts of the ranges, which are in ascending order, that are holes of an open file or lie
// beyond its size. They contain no data. AllocationOf cannot show that, because it omits ranges.
func Unallocated(f Descriptor, size int64, ranges []Range) []Range {
	if extents, err := allocatedRanges(f); err == nil {
		return without(ranges, extents)
	}
	var data []Range
	var at int64
	for from, to := range Holes(f, size, 1) {
		data, at = append(data, Range{at, from}), to
	}
	return without(ranges, append(data, Range{at, size}))
}

// without returns the parts of the ranges that overlap none of others. Both lists are in ascending order.
func without(ranges, others []Range) (rest []Range) {
	for _, r := range ranges {
		for len(others) > 0 && others[0].To <= r.From {
			others = others[1:]
		}
		for _, other := range others {
			if other.From >= r.To {
				break
			}
			if r.From < other.From {
				rest = append(rest, Range{r.From, other.From})
			}
			r.From = other.To
		}
		if r.From < r.To {
			rest = append(rest, r)
		}
	}
	return rest
}
