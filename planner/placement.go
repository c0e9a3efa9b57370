package planner

import (
	"cmp"
	"slices"
)

// maxRounds bounds how often the shares are recomputed because a node had space for fewer partitions than assumed.
// Partitions that are still unplaced after the last round are reported as blocked.
const maxRounds = 4

// maxMisses is the number of consecutive crowded outcomes after which a stage skips the rest of a topic.
const maxMisses = 8

// packBudget bounds the partition-destination pairs examined when leaving partitions are bin-packed.
const packBudget = 50_000_000

// source selects the partitions that a stage may take from nodes above their share.
type source uint8

const (
	// anyOf selects every movable partition.
	anyOf source = iota
	// besideRelated selects partitions that share a node with a related partition.
	besideRelated
	// lostTarget selects partitions whose target died or is draining. They are being copied anyway.
	lostTarget
	// aboveCeil and aboveFloor select partitions of topics that exceed their quota on the node, rounded up or down.
	aboveCeil
	aboveFloor
)

// sink restricts a stage's destinations by how many partitions of the topic they already hold.
type sink uint8

const (
	anywhere sink = iota
	belowCeil
	belowFloor
)

// stage is one sweep over all topics. Stages run from the strictest preferences to the loosest. Each places what it can
// and leaves the rest to the next, so preferences affect which moves are chosen but never how many.
type stage struct {
	from source
	to   sink
	near int32
}

var leavingStages = []stage{
	{to: belowFloor, near: apart},
	{to: belowCeil, near: apart},
	{to: anywhere, near: apart},
	{to: anywhere, near: together},
}

var surplusStages = []stage{
	{from: lostTarget, to: anywhere, near: apart},
	{from: lostTarget, to: anywhere, near: together},
	{from: besideRelated, to: belowFloor, near: apart},
	{from: besideRelated, to: anywhere, near: apart},
	{from: aboveCeil, to: belowFloor, near: apart},
	{from: aboveFloor, to: belowFloor, near: apart},
	{from: aboveCeil, to: belowCeil, near: apart},
	{from: aboveFloor, to: belowCeil, near: apart},
	{from: anyOf, to: anywhere, near: apart},
	{from: anyOf, to: anywhere, near: together},
}

// computePlacement computes the complete desired placement: it sets dest for every partition that should move.
func (s *state) computePlacement() {
	if len(s.receivers) == 0 {
		return
	}
	s.byBytes.uneven = false
	attempt := s.balanceByCount
	if s.lim.ByBytes {
		attempt = s.balanceByBytes
	}
	attempt(false)
	if blocked := s.leaving; blocked > 0 && blocked*len(s.receivers) <= packBudget {
		// Some partitions found no space. Try best-fit decreasing bin packing, and keep the result only if it places
		// more of them.
		s.rewind()
		if attempt(true); s.leaving >= blocked {
			s.rewind()
			attempt(false)
		}
	}
	if !s.lim.ByBytes {
		s.repair()
	}
	s.separate()
	s.spillToSlowDisks()
	s.avoidFailedLinks()
}

// balanceByCount plans from scratch, balancing partition counts. With pack, it first places leaving partitions by size
// and free space alone.
func (s *state) balanceByCount(pack bool) {
	s.boundBySpace()
	for round := 1; ; round++ {
		s.placeLeaving(pack)
		s.placeSurplus()
		if pack || round == maxRounds || !s.tightenBounds() {
			break
		}
		s.rewind()
	}
	if s.leaving > 0 {
		// Drains get the free space first. Otherwise they could take a node above the low mark after balancing has
		// chosen it.
		s.rewind()
		s.placeLeaving(pack)
		s.overflow()
		s.placeSurplus()
	}
}

// placeLeaving computes the shares, and places the leaving partitions within them.
func (s *state) placeLeaving(pack bool) {
	s.computeShares()
	if pack {
		s.pack()
	}
	for _, st := range leavingStages {
		s.sweepLeaving(st)
	}
}

// placeSurplus moves partitions off the nodes that are above their share.
func (s *state) placeSurplus() {
	for _, st := range surplusStages {
		s.sweepSurplus(st)
	}
}

// sweepLeaving runs one stage for the partitions that must leave their owner.
func (s *state) sweepLeaving(st stage) {
	for ti := range s.topics {
		if s.leaving == 0 || len(s.choice.open) == 0 {
			return
		}
		t := &s.topics[ti]
		if t.leaving == 0 {
			continue
		}
		s.enter(t)
		below, misses := s.ceiling(t, st.to), 0
		for i := t.begin; i < t.end; i++ {
			if s.kinds[i] != leaving || s.dest[i] != none {
				continue
			}
			if s.try(int32(ti), i, below, st.near) != crowded {
				misses = 0
			} else if misses++; s.shouldSkipTopic(misses) {
				break
			}
		}
		s.leave(t)
	}
}

// shouldSkipTopic reports whether a stage should give up on a topic after this many consecutive crowded outcomes. It
// should once all open receivers, or a large enough sample, have been examined.
func (s *state) shouldSkipTopic(misses int) bool {
	return misses >= maxMisses || len(s.choice.open) <= exactScan || misses*probeScan >= len(s.choice.open)
}

// sweepSurplus runs one stage for the nodes above their share. It enters a topic only at its first candidate partition,
// because in a large cluster most topics have none.
func (s *state) sweepSurplus(st stage) {
	for ti := range s.topics {
		if s.shares.surplus == 0 || len(s.choice.open) == 0 || st.from == lostTarget && s.unsettledHomes == 0 {
			return
		}
		t := &s.topics[ti]
		if st.from == besideRelated && (!t.related || st.to != belowFloor && s.choice.paired == 0) || s.isIdle(t, st) {
			continue
		}
		below, misses, entered := s.ceiling(t, st.to), 0, false
		for i := t.begin; i < t.end; i++ {
			if s.kinds[i] != home || s.dest[i] != none {
				continue
			}
			n := s.pos[i]
			if s.shares.excess[n] == 0 || st.from == lostTarget && !s.unsettled[i] {
				continue
			}
			if st.from == besideRelated {
				if s.loadRelated(int32(ti), i); s.proximity(n) != together {
					continue
				}
				s.choice.paired++
			}
			if !entered {
				entered = true
				s.enter(t)
			}
			if !s.isAbove(n, t, st.from) {
				continue
			}
			if s.try(int32(ti), i, below, st.near) != crowded {
				misses = 0
			} else if misses++; s.shouldSkipTopic(misses) {
				break
			}
		}
		if entered {
			s.leave(t)
		}
	}
}

// try places partition i of topic t if a destination meets the quota and proximity limits.
func (s *state) try(t, i int32, below topicQuota, near int32) outcome {
	s.loadRelated(t, i)
	n, res := s.choose(criteria{size: s.size(i), mark: s.markOf(i), below: below, near: near})
	if res == chosen {
		s.place(i, n)
	}
	return res
}

// ceiling returns the quota of topic t that a destination must be below.
func (s *state) ceiling(t *topic, to sink) topicQuota {
	switch to {
	case belowFloor:
		return topicQuota{int64(t.counted), s.totalWeight}
	case belowCeil:
		return topicQuota{int64(t.counted), 1}
	}
	return topicQuota{}
}

// isIdle is a constant-time check that stage st cannot move any partition of topic t. It relies on t.most staying an
// upper bound, which holds because nodes above their share receive nothing.
func (s *state) isIdle(t *topic, st stage) bool {
	return st.from == aboveCeil && t.most > 0 && int64(t.most-1)*s.totalWeight < int64(t.counted)*s.minWeight ||
		st.from >= aboveCeil && st.to == belowFloor && int64(t.counted)*s.maxWeight < s.totalWeight
}

// isAbove reports whether node n exceeds its quota of topic t, rounded up for aboveCeil and down for aboveFloor. For
// any other value of from, one partition of t is enough.
func (s *state) isAbove(n int32, t *topic, from source) bool {
	has, quota := int64(s.spread.byNode[n]), int64(t.counted)*s.weight[n]
	switch from {
	case aboveCeil:
		return (has-1)*s.totalWeight >= quota
	case aboveFloor:
		return has*s.totalWeight > quota
	}
	return has > 0
}

// tightenBounds handles receivers that stayed below their share although partitions were left over. They must lack
// space, so it caps their share at their current count. It reports whether it capped any.
func (s *state) tightenBounds() bool {
	if s.leaving == 0 && (s.shares.surplus == 0 || !s.canShed()) {
		return false
	}
	capped := false
	for _, n := range s.receivers {
		if s.shares.low[n] != none && s.accepts(n) && s.space(n, lowMark) != unlimited {
			s.shares.limit[n] = s.count[n]
			capped = true
		}
	}
	return capped
}

// canShed reports whether a node above its share still holds a movable partition. If none does, the surplus is moving
// or cooling down, and a later plan deals with it.
func (s *state) canShed() bool {
	for i, k := range s.kinds {
		if k == home && s.dest[i] == none && s.shares.excess[s.pos[i]] > 0 {
			return true
		}
	}
	return false
}

// rewind discards the planned moves.
func (s *state) rewind() {
	copy(s.count, s.start.count)
	copy(s.free, s.start.free)
	copy(s.load, s.start.load)
	s.leaving, s.unsettledHomes = 0, 0
	s.choice.restart()
	for i, k := range s.kinds {
		if s.dest[i] != none {
			s.dest[i], s.pos[i] = none, s.owner[i]
		}
		switch {
		case k == leaving:
			s.leaving++
			s.pos[i] = none
		case k == home && s.unsettled[i]:
			s.unsettledHomes++
		}
	}
}

// overflow places the remaining leaving partitions on any receiver with space, ignoring shares, because completing a
// drain matters more than balance.
func (s *state) overflow() {
	tooLarge := unlimited
	for ti := range s.topics {
		if s.leaving == 0 {
			return
		}
		t := &s.topics[ti]
		if t.leaving == 0 {
			continue
		}
		s.enter(t)
		for i := t.begin; i < t.end; i++ {
			size := s.size(i)
			if s.kinds[i] != leaving || s.dest[i] != none || size >= tooLarge {
				continue
			}
			s.loadRelated(int32(ti), i)
			best, bestNear := none, together
			for _, n := range s.receivers {
				if s.space(n, highMark) < size {
					s.spaceLimited = true
					continue
				}
				near := s.proximity(n)
				if best == none || s.lighter(n, best) || !s.lighter(best, n) &&
					(near < bestNear || near == bestNear && s.prefer(n, best)) {
					best, bestNear = n, near
				}
			}
			if best == none {
				tooLarge = size
				continue
			}
			s.place(i, best)
		}
		s.leave(t)
	}
}

// lighter reports whether node a holds fewer partitions than b, in proportion to their weights.
func (s *state) lighter(a, b int32) bool {
	return int64(s.count[a])*s.weight[b] < int64(s.count[b])*s.weight[a]
}

// largestLeaving lists the unplaced leaving partitions, largest first.
func (s *state) largestLeaving() []int32 {
	var all []int32
	for i, k := range s.kinds {
		if k == leaving && s.dest[i] == none {
			all = append(all, int32(i))
		}
	}
	slices.SortStableFunc(all, func(a, b int32) int { return cmp.Compare(s.bytes[b], s.bytes[a]) })
	return all
}

// pack places leaving partitions by best-fit decreasing: largest first, each on the node with the least sufficient free
// space. It prefers nodes that are below their share.
func (s *state) pack() {
	for _, i := range s.largestLeaving() {
		size, best, bestIn := s.size(i), none, false
		for _, n := range s.receivers {
			in := s.accepts(n)
			better := best == none || in && !bestIn || in == bestIn && s.free[n] < s.free[best]
			if better && s.space(n, highMark) >= size {
				best, bestIn = n, in
			}
		}
		if best != none {
			s.transfer(i, best)
		}
	}
}
