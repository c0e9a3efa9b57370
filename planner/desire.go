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
	strayed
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
	{from: strayed, to: anywhere, near: apart},
	{from: strayed, to: anywhere, near: together},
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
func (s *state) desire() {
	if len(s.recv) == 0 {
		return
	}
	s.uneven = false
	attempt := s.attempt
	if s.lim.ByBytes {
		attempt = s.levelOut
	}
	attempt(false)
	if blocked := s.leaving; blocked > 0 && blocked*len(s.recv) <= packBudget {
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
}

// balanceByCount plans from scratch, balancing partition counts. With pack, it first places leaving partitions by size
// and free space alone.
func (s *state) attempt(pack bool) {
	s.boundByRoom()
	for round := 1; ; round++ {
		s.shares()
		if pack {
			s.pack()
		}
		for _, st := range leavingStages {
			s.sweepLeaving(st)
		}
		for _, st := range surplusStages {
			s.sweepSurplus(st)
		}
		if pack || round == maxRounds || !s.learnBounds() {
			break
		}
		s.rewind()
	}
	s.overflow()
}

// sweepLeaving runs one stage for the partitions that must leave their owner.
func (s *state) sweepLeaving(st stage) {
	for ti := range s.topics {
		if s.leaving == 0 || len(s.open) == 0 {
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
			} else if misses++; s.pointless(misses) {
				break
			}
		}
		s.leave(t)
	}
}

// shouldSkipTopic reports whether a stage should give up on a topic after this many consecutive crowded outcomes. It
// should once all open receivers, or a large enough sample, have been examined.
func (s *state) pointless(misses int) bool {
	return misses >= maxMisses || len(s.open) <= exactScan || misses*probeScan >= len(s.open)
}

// sweepSurplus runs one stage for the nodes above their share. It enters a topic only at its first candidate partition,
// because in a large cluster most topics have none.
func (s *state) sweepSurplus(st stage) {
	for ti := range s.topics {
		if s.surplus == 0 || len(s.open) == 0 || st.from == strayed && s.unsettles == 0 {
			return
		}
		t := &s.topics[ti]
		if st.from == besideRelated && (!t.related || st.to != belowFloor && s.paired == 0) || s.isIdle(t, st) {
			continue
		}
		below, misses, entered := s.ceiling(t, st.to), 0, false
		for i := t.begin; i < t.end; i++ {
			if s.kinds[i] != home || s.dest[i] != none {
				continue
			}
			n := s.pos[i]
			if s.excess[n] == 0 || st.from == strayed && !s.unsettled[i] {
				continue
			}
			if st.from == besideRelated {
				if s.relate(int32(ti), i); s.beside(n) != together {
					continue
				}
				s.paired++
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
			} else if misses++; s.pointless(misses) {
				break
			}
		}
		if entered {
			s.leave(t)
		}
	}
}

// try places partition i of topic t if a destination meets the quota and proximity limits.
func (s *state) try(t, i int32, below part, near int32) found {
	s.relate(t, i)
	n, res := s.choose(wish{size: s.size(i), below: below, near: near})
	if res == chosen {
		s.place(i, n)
	}
	return res
}

// ceiling returns the quota of topic t that a destination must be below.
func (s *state) ceiling(t *topic, to sink) part {
	switch to {
	case belowFloor:
		return part{int64(t.counted), s.weighs}
	case belowCeil:
		return part{int64(t.counted), 1}
	}
	return part{}
}

// isIdle is a constant-time check that stage st cannot move any partition of topic t. It relies on t.most staying an
// upper bound, which holds because nodes above their share receive nothing.
func (s *state) isIdle(t *topic, st stage) bool {
	return st.from == aboveCeil && t.most > 0 && int64(t.most-1)*s.weighs < int64(t.counted)*s.lightest ||
		st.from >= aboveCeil && st.to == belowFloor && int64(t.counted)*s.heaviest < s.weighs
}

// isAbove reports whether node n holds enough of topic t for the source to select it.
func (s *state) isAbove(n int32, t *topic, from source) bool {
	has, quota := int64(s.tcnt[n]), int64(t.counted)*s.weight[n]
	switch from {
	case aboveCeil:
		return (has-1)*s.weighs >= quota
	case aboveFloor:
		return has*s.weighs > quota
	}
	return has > 0
}

// tightenBounds handles receivers that stayed below their share although partitions were left over. They must lack
// space, so it caps their share at their current count. It reports whether it capped any.
func (s *state) learnBounds() bool {
	if s.leaving == 0 && (s.surplus == 0 || !s.sheddable()) {
		return false
	}
	learnt := false
	for _, n := range s.recv {
		if s.low[n] != none && s.accepts(n) && s.room[n] != unlimited {
			s.capac[n] = s.cnt[n]
			learnt = true
		}
	}
	return learnt
}

// canShed reports whether a node above its share still holds a movable partition. If none does, the surplus is moving
// or cooling down, and a later plan deals with it.
func (s *state) sheddable() bool {
	for i, k := range s.kinds {
		if k == home && s.dest[i] == none && s.excess[s.pos[i]] > 0 {
			return true
		}
	}
	return false
}

// rewind discards the planned moves.
func (s *state) rewind() {
	copy(s.cnt, s.start.cnt)
	copy(s.room, s.start.room)
	copy(s.load, s.start.load)
	s.leaving, s.unsettles, s.noRoom, s.cursor = 0, 0, unlimited, 0
	for i, k := range s.kinds {
		if s.dest[i] != none {
			s.dest[i], s.pos[i] = none, s.owner[i]
		}
		switch {
		case k == leaving:
			s.leaving++
			s.pos[i] = none
		case k == home && s.unsettled[i]:
			s.unsettles++
		}
	}
}

// overflow places the remaining leaving partitions on any receiver with space, ignoring shares, because completing a
// drain matters more than balance.
func (s *state) overflow() {
	noRoom := unlimited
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
			if s.kinds[i] != leaving || s.dest[i] != none || size >= noRoom {
				continue
			}
			s.relate(int32(ti), i)
			best, bestNear := none, together
			for _, n := range s.recv {
				if s.room[n] < size {
					s.tight = true
					continue
				}
				near := s.beside(n)
				if best == none || s.lighter(n, best) || !s.lighter(best, n) &&
					(near < bestNear || near == bestNear && s.prefer(n, best)) {
					best, bestNear = n, near
				}
			}
			if best == none {
				noRoom = size
				continue
			}
			s.place(i, best)
		}
		s.leave(t)
	}
}

// lighter reports whether node a holds fewer partitions than b, in proportion to their weights.
func (s *state) lighter(a, b int32) bool {
	return int64(s.cnt[a])*s.weight[b] < int64(s.cnt[b])*s.weight[a]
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
		for _, n := range s.recv {
			in := s.accepts(n)
			if s.room[n] >= size && (best == none || in && !bestIn || in == bestIn && s.room[n] < s.room[best]) {
				best, bestIn = n, in
			}
		}
		if best != none {
			s.transfer(i, best)
		}
	}
}
