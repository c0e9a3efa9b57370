package blockread

import (
	"math"
	"slices"
	"sort"
)

// Range is the bytes [From, To) of a file.
type Range struct{ From, To int64 }

// Ranges is a sorted list of ranges that do not touch.
type Ranges []Range

// Add adds the given ranges.
func (rs *Ranges) Add(more Ranges) { *rs = rs.with(more...) }

// Overlaps reports whether any byte in [from, to) is in a range.
func (rs Ranges) Overlaps(from, to int64) bool { return from < to && rs.next(from).From < to }

// search returns the index of the first range that ends after pos.
func (rs Ranges) search(pos int64) int {
	return sort.Search(len(rs), func(i int) bool { return rs[i].To > pos })
}

// next returns the first range that ends after pos, or an empty one beyond any file's end.
func (rs Ranges) next(pos int64) Range {
	if i := rs.search(pos); i < len(rs) {
		return rs[i]
	}
	return Range{math.MaxInt64, math.MaxInt64}
}

// with adds ranges in place.
func (rs Ranges) with(more ...Range) Ranges {
	for _, r := range more {
		first := rs.search(r.From - 1)
		end := first
		for ; end < len(rs) && rs[end].From <= r.To; end++ {
			r = Range{min(r.From, rs[end].From), max(r.To, rs[end].To)}
		}
		rs = slices.Replace(rs, first, end, r)
	}
	return rs
}

// without returns a copy that lacks the bytes of cut.
func (rs Ranges) without(cut Range) (out Ranges) {
	for _, r := range rs {
		if r.From < cut.From {
			out = append(out, Range{r.From, min(r.To, cut.From)})
		}
		if r.To > cut.To {
			out = append(out, Range{max(r.From, cut.To), r.To})
		}
	}
	return out
}

func alignDown(pos, unit int64) int64 { return pos / unit * unit }

func alignUp(pos, unit int64) int64 { return alignDown(pos+unit-1, unit) }

// aligned returns the smallest range of whole units that contains r.
func (r Range) aligned(unit int64) Range { return Range{alignDown(r.From, unit), alignUp(r.To, unit)} }
