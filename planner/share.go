package planner

import (
	"cmp"
	"math"
	"slices"
)

// boundBySpace caps each receiver's share by its free space, optimistically assuming that all incoming partitions are
// as small as the smallest movable one. tightenBounds corrects this in later rounds.
func (s *state) boundByRoom() {
	for _, n := range s.recv {
		switch {
		case s.room[n] == unlimited:
			s.capac[n] = math.MaxInt32
		case s.room[n] < s.smallest:
			s.capac[n] = s.cnt[n]
			s.tight = true
		case s.smallest == 0:
			s.capac[n] = math.MaxInt32
		default:
			more := min(s.room[n]/s.smallest, math.MaxInt32-1-int64(s.cnt[n]))
			s.capac[n] = s.cnt[n] + int32(more)
		}
	}
}

// computeShares decides how many partitions each receiver should hold and how many each must shed, and lists the
// receivers that can accept more.
func (s *state) shares() {
	for i := range s.nodes {
		s.low[i], s.excess[i], s.plus[i] = none, 0, false
	}
	for i := range s.topics {
		s.topics[i].most = 0
	}
	s.surplus, s.paired = 0, 0
	s.divide()
	var above []int32
	s.open = s.open[:0]
	for _, n := range s.recv {
		if s.cnt[n] > s.low[n] {
			above = append(above, n)
		} else if s.low[n] > s.cnt[n] || s.plus[n] {
			s.open = append(s.open, n)
		}
	}
	s.keepCeil(above)
	for _, n := range above {
		s.low[n] = none
		s.excess[n] = s.cnt[n] - s.share[n]
		s.surplus += int(s.excess[n])
	}
}

// divide sets each receiver's share. If immobile partitions make an even division impossible, the receivers that they
// fill keep exactly those, and the others share the rest.
func (s *state) divide() {
	nodes, left, weighs := slices.Clone(s.recv), int64(s.total), s.weighs
	for s.divideAmong(nodes, left, weighs); !s.anchorsFit(nodes); s.divideAmong(nodes, left, weighs) {
		nodes = slices.DeleteFunc(nodes, func(n int32) bool {
			s.plus[n] = false
			if s.anchors[n] <= s.low[n] {
				return false
			}
			s.low[n] = s.anchors[n]
			left -= int64(s.anchors[n])
			weighs -= s.weight[n]
			return true
		})
	}
	copy(s.floor, s.low)
}

// anchorsFit reports whether the shares can be rounded so that every node keeps its immobile partitions.
func (s *state) anchorsFit(nodes []int32) bool {
	ceilSlots := s.extra
	for _, n := range nodes {
		switch over := s.anchors[n] - s.low[n]; {
		case over == 1 && s.plus[n]:
			ceilSlots--
		case over > 0:
			return false
		}
	}
	return ceilSlots >= 0
}

// divideAmong distributes left partitions by weight, up to each node's bound: every node gets min(bound, floor(quota)),
// and extra of those with a fractional quota get one more. It sorts byBound.
func (s *state) divideAmong(byBound []int32, left, weighs int64) {
	slices.SortFunc(byBound, func(a, b int32) int {
		return cmp.Or(cmp.Compare(int64(s.capac[a])*s.weight[b], int64(s.capac[b])*s.weight[a]), cmp.Compare(a, b))
	})
	s.extra = 0
	for k, n := range byBound {
		if int64(s.capac[n])*weighs <= left*s.weight[n] {
			s.low[n] = s.capac[n]
			left -= int64(s.capac[n])
			weighs -= s.weight[n]
			continue
		}
		// None of the remaining nodes reaches its bound, so divide the rest by weight.
		rest := left
		for _, n := range byBound[k:] {
			quota := left * s.weight[n]
			s.low[n], s.plus[n] = int32(quota/weighs), quota%weighs != 0
			rest -= int64(s.low[n])
		}
		s.extra = int(rest)
		return
	}
}

// keepCeil gives the spare ceil slots to nodes above their share, because each such slot saves a move. Priority goes to
// nodes that cannot shed their excess, then to those with the largest excess. Ties go to the node with fewer related
// pairs and then fewer bytes, since shedding helps it less.
func (s *state) keepCeil(above []int32) {
	may := 0
	for _, n := range above {
		if s.share[n] = s.low[n]; s.plus[n] {
			may++
		}
	}
	if s.extra > 0 && s.extra < may {
		pairs := s.relatedPairs()
		needsCeil := func(n int32) int32 { return max(0, s.anchors[n]-s.low[n]) }
		held := func(n int32) int { return int(min(0, s.homes[n]-(s.cnt[n]-s.low[n]))) }
		slices.SortFunc(above, func(a, b int32) int {
			return cmp.Or(
				cmp.Compare(needsCeil(b), needsCeil(a)),
				cmp.Compare(held(a), held(b)),
				cmp.Compare(s.cnt[b]-s.low[b], s.cnt[a]-s.low[a]),
				cmp.Compare(pairs[a], pairs[b]),
				cmp.Compare(s.load[a]/s.weight[a], s.load[b]/s.weight[b]),
				cmp.Compare(a, b),
			)
		})
	}
	for _, n := range above {
		if s.plus[n] && s.extra > 0 {
			s.share[n]++
			s.extra--
		}
	}
}

// pairsUpTo is the cluster size, in partitions, above which related pairs are not counted. Counting them would cost
// more than the rest of the plan.
const pairsUpTo = 200_000

// relatedPairs counts, by node, the movable partitions that share their node with a related partition.
func (s *state) relatedPairs() []int32 {
	pairs := make([]int32, len(s.nodes))
	if len(s.owner)+s.otherPartitions > pairsUpTo {
		return pairs
	}
	for ti := range s.topics {
		t := &s.topics[ti]
		if !t.related {
			continue
		}
		for i := t.begin; i < t.end; i++ {
			if s.kinds[i] != home {
				continue
			}
			s.relate(int32(ti), i)
			if s.beside(s.pos[i]) == together {
				pairs[s.pos[i]]++
			}
		}
	}
	return pairs
}

// accepts reports whether receiver n may take one more partition within its share.
func (s *state) accepts(n int32) bool {
	c := s.cnt[n]
	return c < s.low[n] || s.extra > 0 && s.plus[n] && c == s.low[n]
}
