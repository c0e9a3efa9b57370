package cluster

import (
	"slices"
	"sort"
)

// OffsetRange is the half-open range [From, To).
type OffsetRange struct{ From, To Offset }

// OffsetRanges is a set of offsets, stored as sorted, non-empty ranges that neither overlap nor touch. The zero value
// is empty.
type OffsetRanges []OffsetRange

// Valid reports whether r is well formed and lies within [from, to).
func (r OffsetRanges) Valid(from, to Offset) bool {
	for i, x := range r {
		if x.From < from || x.From >= x.To || x.To > to || i > 0 && x.From == from {
			return false
		}
		from = x.To
	}
	return true
}

// after returns the index of the first range whose To is greater than o.
func (r OffsetRanges) after(o Offset) int {
	return sort.Search(len(r), func(i int) bool { return r[i].To > o })
}

// Has reports whether o is in the set.
func (r OffsetRanges) Has(o Offset) bool {
	i := r.after(o)
	return i < len(r) && r[i].From <= o
}

// Next returns the first gap at or after o: free is the first offset that is not in the set, and until is the start of
// the next range, or end if that is lower.
func (r OffsetRanges) Next(o, end Offset) (free, until Offset) {
	i := r.after(o)
	if i < len(r) && r[i].From <= o {
		o = r[i].To
		i++
	}
	if i < len(r) {
		end = min(end, r[i].From)
	}
	return o, end
}

// Add returns the set with o added. It may modify r.
func (r OffsetRanges) Add(o Offset) OffsetRanges {
	i := r.after(o)
	if i < len(r) && r[i].From <= o {
		return r
	}
	before, behind := i > 0 && r[i-1].To == o, i < len(r) && r[i].From == o+1
	switch {
	case before && behind:
		r[i-1].To = r[i].To
		return slices.Delete(r, i, i+1)
	case before:
		r[i-1].To++
		return r
	case behind:
		r[i].From--
		return r
	}
	return slices.Insert(r, i, OffsetRange{o, o + 1})
}

// Within returns the part of the set in [from, to). It does not modify r, but may share its memory.
func (r OffsetRanges) Within(from, to Offset) OffsetRanges {
	if to <= from {
		return nil
	}
	r = r[r.after(from):]
	if n := sort.Search(len(r), func(i int) bool { return r[i].From >= to }); n < len(r) {
		r = r[:n:n]
	}
	if len(r) == 0 {
		return nil
	}
	if last := len(r) - 1; r[0].From < from || r[last].To > to {
		r = slices.Clone(r)
		r[0].From, r[last].To = max(r[0].From, from), min(r[last].To, to)
	}
	return r
}
