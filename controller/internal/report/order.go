package report

import (
	"cmp"
	"math"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/reporttext"
)

// rankByName returns the position of each key in the natural order of its name.
func rankByName[K comparable](keys []K, name func(K) string) map[K]int {
	slices.SortFunc(keys, func(a, b K) int { return reporttext.CompareNames(name(a), name(b)) })
	ranks := make(map[K]int, len(keys))
	for i, k := range keys {
		ranks[k] = i
	}
	return ranks
}

// sortRow stands for one item of a list. Sorting these is several times faster than sorting the items.
type sortRow struct {
	// key is NaN if it is unknown.
	key float64
	// rank breaks ties, and is unique, so that pages do not overlap.
	rank int64
	item int
}

// sortRows sorts by key and rank. Unknown keys come last in either direction.
func sortRows(rows []sortRow, descending bool) {
	for i := range rows {
		if r := &rows[i]; math.IsNaN(r.key) {
			r.key = math.Inf(1)
		} else if descending {
			r.key = -r.key
		}
	}
	slices.SortFunc(rows, func(a, b sortRow) int {
		if a.key != b.key {
			return cmp.Compare(a.key, b.key)
		}
		return cmp.Compare(a.rank, b.rank)
	})
}

// sortByKey returns items in the order of key, with ties in the natural order of their names. key also receives the
// item's position in that order.
func sortByKey[T any](items []T, name func(T) string, descending bool, key func(T, int) float64) []T {
	byName := slices.SortedFunc(slices.Values(items), func(a, b T) int {
		return reporttext.CompareNames(name(a), name(b))
	})
	rows := make([]sortRow, len(byName))
	for i, item := range byName {
		rows[i] = sortRow{key(item, i), int64(i), i}
	}
	sortRows(rows, descending)
	sorted := make([]T, len(rows))
	for i, r := range rows {
		sorted[i] = byName[r.item]
	}
	return sorted
}

// sizeKey returns the sort key of a size. If inDoubt is set, a size of zero may only mean that a node's report is
// missing. The key of such an unknown size is NaN, which sorts last.
func sizeKey(bytes uint64, inDoubt bool) float64 {
	if bytes == 0 && inDoubt {
		return math.NaN()
	}
	return float64(bytes)
}

// Page selects a part of a list. A Limit of zero selects all items from Offset on.
type Page struct{ Offset, Limit uint32 }

func pageOf[T any](items []T, p Page) []T {
	items = items[min(int64(p.Offset), int64(len(items))):]
	if p.Limit > 0 {
		items = items[:min(int(p.Limit), len(items))]
	}
	return items
}
