// Package delta computes and applies the difference between two lists that are sorted by a unique key.
package delta

import (
	"iter"
	"slices"
	"sort"
)

// Order describes how the elements of a list are identified and sorted.
type Order[T, K any] struct {
	Key     func(*T) K
	Compare func(a, b K) int
}

// Pairs yields the elements of both lists by ascending key. One of the two is nil if only the other list has the key.
func (o Order[T, K]) Pairs(before, after []T) iter.Seq2[*T, *T] {
	return func(yield func(*T, *T) bool) {
		for i, j := 0, 0; i < len(before) || j < len(after); {
			order := -1
			if i == len(before) {
				order = 1
			} else if j < len(after) {
				order = o.Compare(o.Key(&before[i]), o.Key(&after[j]))
			}
			var a, b *T
			if order <= 0 {
				a = &before[i]
				i++
			}
			if order >= 0 {
				b = &after[j]
				j++
			}
			if !yield(a, b) {
				return
			}
		}
	}
}

// Diff returns the elements that are new or different in after, and the keys that only before has.
func (o Order[T, K]) Diff(before, after []T, equal func(a, b *T) bool) (changed []T, removed []K) {
	for a, b := range o.Pairs(before, after) {
		switch {
		case b == nil:
			removed = append(removed, o.Key(a))
		case a == nil || !equal(a, b):
			changed = append(changed, *b)
		}
	}
	return changed, removed
}

// Apply is the inverse of Diff. It does not modify before, and returns it if the difference is empty.
func (o Order[T, K]) Apply(before, changed []T, removed []K) []T {
	if len(changed)+len(removed) == 0 {
		return before
	}
	after := make([]T, 0, len(before)+len(changed))
	for a, b := range o.Pairs(before, changed) {
		if b != nil {
			after = append(after, *b)
		} else if _, gone := slices.BinarySearchFunc(removed, o.Key(a), o.Compare); !gone {
			after = append(after, *a)
		}
	}
	return after
}

// Find returns the index of the element with the key, and whether that element exists.
func (o Order[T, K]) Find(list []T, key K) (int, bool) {
	return sort.Find(len(list), func(i int) int { return o.Compare(key, o.Key(&list[i])) })
}
