package planner

import "slices"

// lookahead is how many waiting moves of a class compete for the free slots. The bound keeps the cost of the choice
// independent of the size of the plan. Slots that these moves cannot use go to later moves in the plan's order.
const lookahead = 512

// slotRank is the claim of a waiting move to a free slot.
type slotRank struct {
	// sharing counts the moves that already leave the source or arrive at the destination.
	sharing int32
	// busier and other are the work that is left at the two ends of the move, and own is the work of the move itself.
	busier, other, own int64
}

// before reports whether r gets a slot before s. Idle links come first, because a move on a shared link occupies a slot
// without adding throughput. The busiest node comes next, because the plan cannot end before that node is done. Large
// moves precede small ones, which can then fill the slots evenly at the end.
func (r slotRank) before(s slotRank) bool {
	switch {
	case r.sharing != s.sharing:
		return r.sharing < s.sharing
	case r.busier != s.busier:
		return r.busier > s.busier
	case r.other != s.other:
		return r.other > s.other
	}
	return r.own > s.own
}

// copyWork returns the work of copying size bytes. The unit is coarse and an empty partition counts too, so that the
// number of moves decides among tiny partitions.
func copyWork(size int64) int64 { return size/(64*kib) + 1 }

// ranks reports whether the moves of class c compete by rank now. Relief and balancing by bytes never do, because they
// depend on their order by size; see replan.
func (a *admission) ranks(c urgency) bool {
	lim := a.lim
	if lim.Paused || lim.MaxInFlight == 0 && lim.MaxPerNode == 0 || a.clusterIsFull() {
		return false
	}
	return c == draining ||
		c == rebalancing && !lim.ByBytes && !lim.HoldRebalancing && !lim.WindowClosed && !lim.Evacuation
}

// takeSlotsByRank gives the free slots to the best waiting moves of class c, and returns their partitions in the plan's
// order. Moves that compensate for a separation take part only if mayCompensate is set.
func (a *admission) takeSlotsByRank(c urgency, mayCompensate bool) (winners []int32) {
	if len(a.todo[c]) == 0 || !a.ranks(c) {
		return nil
	}
	candidates := make([]int32, 0, lookahead)
	for _, i := range a.todo[c] {
		if a.classOf(i) == c && (mayCompensate || a.separation.purposes[i] != restoreBalance) {
			if candidates = append(candidates, i); len(candidates) == lookahead {
				break
			}
		}
	}
	a.countWork(candidates)
	for !a.clusterIsFull() {
		k := a.best(candidates)
		if k < 0 || !a.takeSlots(candidates[k]) {
			break
		}
		winners = append(winners, candidates[k])
		candidates = slices.Delete(candidates, k, k+1)
	}
	slices.Sort(winners)
	return winners
}

// countWork sets toSend and toReceive from the candidates and the moves in flight.
func (a *admission) countWork(candidates []int32) {
	a.toSend, a.toReceive = zeroed(a.toSend, len(a.nodes)), zeroed(a.toReceive, len(a.nodes))
	for _, i := range candidates {
		a.toSend[a.owner[i]] += copyWork(a.size(i))
		a.toReceive[a.dest[i]] += copyWork(a.size(i))
	}
	for _, i := range a.moving {
		if a.holdsSlot(i) {
			a.toSend[a.owner[i]] += copyWork(a.remainingBytes(i))
			a.toReceive[a.target[i]] += copyWork(a.remainingBytes(i))
		}
	}
}

// best returns the position of the first candidate of the best rank whose nodes have free slots, or -1.
func (a *admission) best(candidates []int32) int {
	best, bestRank := -1, slotRank{}
	for k, i := range candidates {
		from, to := a.owner[i], a.dest[i]
		leaving, arriving := a.slots.src[from], a.slots.dst[to]
		if per := a.lim.MaxPerNode; per > 0 && int(max(leaving, arriving)) >= per {
			continue
		}
		out, in := a.toSend[from], a.toReceive[to]
		r := slotRank{sharing: leaving + arriving, busier: max(out, in), other: min(out, in), own: copyWork(a.size(i))}
		if best < 0 || r.before(bestRank) {
			best, bestRank = k, r
		}
	}
	return best
}

func (a *admission) clusterIsFull() bool {
	return a.lim.MaxInFlight > 0 && a.slots.all >= a.lim.MaxInFlight
}
