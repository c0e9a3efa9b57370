package planner

import (
	"cmp"
	"math"
	"slices"
)

// boundBySpace caps each receiver's share by its free space, optimistically assuming that all incoming partitions are
// as small as the smallest movable one. tightenBounds corrects this in later rounds.
func (s *state) boundBySpace() {
	mark := lowMark
	if s.leaving > 0 {
		mark = highMark
	}
	for _, n := range s.receivers {
		switch free := s.space(n, mark); {
		case free == unlimited:
			s.shares.limit[n] = math.MaxInt32
		case free < s.smallest:
			s.shares.limit[n] = s.count[n]
			s.spaceLimited = true
		case s.smallest == 0:
			s.shares.limit[n] = math.MaxInt32
		default:
			more := min(free/s.smallest, math.MaxInt32-1-int64(s.count[n]))
			s.shares.limit[n] = s.count[n] + int32(more)
		}
	}
}

// computeShares decides how many partitions each receiver should hold and how many each must shed, and lists the
// receivers that can accept more.
func (s *state) computeShares() {
	for i := range s.nodes {
		s.shares.low[i], s.shares.excess[i], s.shares.mayRoundUp[i] = none, 0, false
	}
	for i := range s.topics {
		s.topics[i].most = 0
	}
	s.shares.surplus, s.choice.paired = 0, 0
	s.divide()
	var above []int32
	s.choice.open = s.choice.open[:0]
	for _, n := range s.receivers {
		if s.count[n] > s.shares.low[n] {
			above = append(above, n)
		} else if s.shares.low[n] > s.count[n] || s.shares.mayRoundUp[n] {
			s.choice.open = append(s.choice.open, n)
		}
	}
	s.keepCeil(above)
	for _, n := range above {
		s.shares.low[n] = none
		s.shares.excess[n] = s.count[n] - s.shares.keep[n]
		s.shares.surplus += int(s.shares.excess[n])
	}
}

// divide sets each receiver's share. If immobile partitions make an even division impossible, the receivers that they
// fill keep exactly those, and the others share the rest.
func (s *state) divide() {
	nodes, left, weights := slices.Clone(s.receivers), int64(s.total), s.totalWeight
	for s.divideAmong(nodes, left, weights); !s.anchorsFit(nodes); s.divideAmong(nodes, left, weights) {
		nodes = slices.DeleteFunc(nodes, func(n int32) bool {
			s.shares.mayRoundUp[n] = false
			if s.anchors[n] <= s.shares.low[n] {
				return false
			}
			s.shares.low[n] = s.anchors[n]
			left -= int64(s.anchors[n])
			weights -= s.weight[n]
			return true
		})
	}
	copy(s.shares.floor, s.shares.low)
}

// anchorsFit reports whether the shares can be rounded so that every node keeps its immobile partitions.
func (s *state) anchorsFit(nodes []int32) bool {
	ceilSlots := s.shares.ceilSlots
	for _, n := range nodes {
		switch over := s.anchors[n] - s.shares.low[n]; {
		case over == 1 && s.shares.mayRoundUp[n]:
			ceilSlots--
		case over > 0:
			return false
		}
	}
	return ceilSlots >= 0
}

// divideAmong distributes left partitions by weight, up to each node's bound: every node gets min(bound, floor(quota)),
// and extra of those with a fractional quota get one more. It sorts byBound.
func (s *state) divideAmong(byBound []int32, left, weights int64) {
	slices.SortFunc(byBound, func(a, b int32) int {
		return cmp.Or(cmp.Compare(int64(s.shares.limit[a])*s.weight[b], int64(s.shares.limit[b])*s.weight[a]),
			cmp.Compare(a, b))
	})
	s.shares.ceilSlots = 0
	for k, n := range byBound {
		if int64(s.shares.limit[n])*weights <= left*s.weight[n] {
			s.shares.low[n] = s.shares.limit[n]
			left -= int64(s.shares.limit[n])
			weights -= s.weight[n]
			continue
		}
		// None of the remaining nodes reaches its bound, so divide the rest by weight.
		rest := left
		for _, n := range byBound[k:] {
			quota := left * s.weight[n]
			s.shares.low[n], s.shares.mayRoundUp[n] = int32(quota/weights), quota%weights != 0
			rest -= int64(s.shares.low[n])
		}
		s.shares.ceilSlots = int(rest)
		return
	}
}

// keepCeil rounds up the shares of nodes that hold more than their rounded-down share, as far as ceilSlots allows,
// because each saves a move. Priority goes to nodes that cannot shed their excess, then to those with the largest
// excess. Ties go to the node with fewer related pairs and then fewer bytes, since shedding helps it less.
func (s *state) keepCeil(above []int32) {
	may := 0
	for _, n := range above {
		if s.shares.keep[n] = s.shares.low[n]; s.shares.mayRoundUp[n] {
			may++
		}
	}
	if s.shares.ceilSlots > 0 && s.shares.ceilSlots < may {
		pairs := s.relatedPairs()
		needsCeil := func(n int32) int32 { return max(0, s.anchors[n]-s.shares.low[n]) }
		homeDeficit := func(n int32) int { return int(min(0, s.homes[n]-(s.count[n]-s.shares.low[n]))) }
		slices.SortFunc(above, func(a, b int32) int {
			return cmp.Or(
				cmp.Compare(needsCeil(b), needsCeil(a)),
				cmp.Compare(homeDeficit(a), homeDeficit(b)),
				cmp.Compare(s.count[b]-s.shares.low[b], s.count[a]-s.shares.low[a]),
				cmp.Compare(pairs[a], pairs[b]),
				cmp.Compare(s.load[a]/s.weight[a], s.load[b]/s.weight[b]),
				cmp.Compare(a, b),
			)
		})
	}
	for _, n := range above {
		if s.shares.mayRoundUp[n] && s.shares.ceilSlots > 0 {
			s.shares.keep[n]++
			s.shares.ceilSlots--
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
			s.loadRelated(int32(ti), i)
			if s.proximity(s.pos[i]) == together {
				pairs[s.pos[i]]++
			}
		}
	}
	return pairs
}

// accepts reports whether receiver n may take one more partition within its share.
func (s *state) accepts(n int32) bool {
	c := s.count[n]
	return c < s.shares.low[n] || s.shares.ceilSlots > 0 && s.shares.mayRoundUp[n] && c == s.shares.low[n]
}
