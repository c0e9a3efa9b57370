package planner

import (
	"cmp"
	"container/heap"
	"iter"
	"math"
	"math/bits"
	"slices"
	"sort"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Balancing by bytes evens out the mass of the nodes: the size of their partitions plus a fixed overhead for each. The
// algorithm is greedy. It first places leaving partitions, largest first, on the emptiest node (Graham's LPT rule,
// Bounds on Multiprocessing Timing Anomalies, 1969). It then moves single partitions from nodes above their share to
// nodes below it, provided that the destination ends up less full than the source was. It moves only as much as brings
// the two nodes near their shares, because whatever overshoots has to move again.
//
// No node both gives and receives in one plan, so any subset of the plan is an improvement. Each move lexicographically
// lowers the sorted list of node fills, so replanning terminates and cannot cycle.

const (
	// kib is the unit of mass. Counting in KiB keeps products with a node's weight from overflowing.
	kib = 1 << 10
	// overheadKiB is added to the size of every partition, so that empty partitions are spread too.
	overheadKiB = 1 << 10
	// Levelling starts when a node is more than unevenPercent from its share, and stops when all are within
	// evenPercent. This hysteresis keeps slow growth from causing constant moves.
	unevenPercent = 10
	evenPercent   = 5
	// Moves are sized to end within aimPercent, so that the next write does not undo the result.
	aimPercent = 4
	// drainScan and levelScan are how many of the emptiest nodes are considered as the destination of one partition.
	drainScan = 8
	levelScan = 48
	// levelPicks bounds the partitions examined for one move.
	levelPicks = 16
	// manyPartitions stands for an unlimited share.
	manyPartitions = math.MaxInt32
	// A node sheds only if its movable partitions add up to at least 1/worthShare of its excess. This keeps empty
	// partitions from being moved off a node that one huge partition overloads.
	worthShare = 20
	// A cached plan is dropped once sizes have changed by more than 1/driftShare of the total mass.
	driftShare = 32
	// capacityScale is the weight of the largest disk when weights follow capacity.
	capacityScale = 1 << 12
	// levelLookahead bounds the partitions that are added up to decide whether small ones suffice.
	levelLookahead = 64
)

// mass returns the size of partition i plus the fixed overhead, in KiB.
func (f *facts) mass(i int32) int64 { return massOf(f.size(i)) }

func massOf(size int64) int64 { return size/kib + overheadKiB }

// nodeMass returns the mass of node n's partitions, including planned moves.
func (s *state) nodeMass(n int32) int64 { return s.load[n]/kib + int64(s.count[n])*overheadKiB }

// weighByCapacity replaces the receivers' weights with their relative disk sizes. An unknown size counts as the mean.
func (s *state) weighByCapacity() {
	var largest, sum, known int64
	size := func(n int32) int64 { return signed(s.poolDisk(&s.nodes[n]).Total) }
	for _, n := range s.receivers {
		largest = max(largest, size(n))
	}
	if largest == 0 {
		return
	}
	for _, n := range s.receivers {
		if size(n) > 0 {
			s.weight[n] = max(1, (mulDiv(size(n), 2*capacityScale, largest)+1)/2)
			sum, known = sum+s.weight[n], known+1
		}
	}
	s.totalWeight, s.minWeight, s.maxWeight = 0, capacityScale, capacityScale
	for _, n := range s.receivers {
		if size(n) == 0 {
			s.weight[n] = sum / known
		}
		s.totalWeight, s.minWeight = s.totalWeight+s.weight[n], min(s.minWeight, s.weight[n])
	}
}

// mulDiv returns a*b/c without overflow. None of them is negative, and a or b is at most c.
func mulDiv(a, b, c int64) int64 {
	hi, lo := bits.Mul64(uint64(a), uint64(b))
	quotient, _ := bits.Div64(hi, lo, uint64(c))
	return int64(quotient)
}

// compareRatios compares a/b with c/d without overflow. None of them is negative.
func compareRatios(a, b, c, d int64) int {
	leftHi, leftLo := bits.Mul64(uint64(a), uint64(d))
	rightHi, rightLo := bits.Mul64(uint64(c), uint64(b))
	return cmp.Or(cmp.Compare(leftHi, rightHi), cmp.Compare(leftLo, rightLo))
}

// openAll lifts the limits on partition counts, leaving only free space, and divides the total mass by weight.
func (s *state) openAll() {
	for i := range s.nodes {
		s.shares.low[i], s.shares.excess[i], s.shares.mayRoundUp[i], s.shares.limit[i] = none, 0, false, manyPartitions
	}
	s.shares.surplus, s.choice.paired, s.shares.ceilSlots = 0, 0, 0
	s.choice.open = append(s.choice.open[:0], s.receivers...)
	s.byBytes.totalMass = 0
	for _, n := range s.receivers {
		s.shares.low[n] = manyPartitions
		s.byBytes.totalMass += s.nodeMass(n)
	}
	for i, k := range s.kinds {
		if k == leaving {
			s.byBytes.totalMass += s.mass(int32(i))
		}
	}
	s.byBytes.share = zeroed(s.byBytes.share, len(s.nodes))
	for _, n := range s.receivers {
		s.byBytes.share[n] = mulDiv(max(s.byBytes.totalMass, 0), s.weight[n], s.totalWeight)
	}
}

// capShares limits each share to what the node has space for, and divides the rest among the other nodes. Otherwise
// they would all be above their shares, and none could receive.
func (s *state) capShares() {
	most := func(n int32) int64 { return max(s.nodeMass(n), 0) + max(s.space(n, lowMark), 0)/kib }
	if !slices.ContainsFunc(s.receivers, func(n int32) bool { return most(n) < s.shareOf(n) }) {
		return
	}
	s.spaceLimited = true
	nodes, left, weights := slices.Clone(s.receivers), s.byBytes.totalMass, s.totalWeight
	slices.SortStableFunc(nodes, func(a, b int32) int {
		return compareRatios(most(a), s.weight[a], most(b), s.weight[b])
	})
	for _, n := range nodes {
		s.byBytes.share[n] = min(most(n), mulDiv(max(left, 0), s.weight[n], weights))
		left, weights = left-s.shareOf(n), weights-s.weight[n]
	}
}

// shareOf returns the mass that node n should hold.
func (s *state) shareOf(n int32) int64 { return s.byBytes.share[n] }

// tolerance returns the given percentage of node n's share.
func (s *state) tolerance(n int32, percent int64) int64 { return s.shareOf(n) / 100 * percent }

// byteShare returns node n's share for display, without the per-partition overhead.
func (s *state) byteShare(n int32) cluster.Bytes {
	total := max(s.byBytes.totalMass, 1)
	share := min(s.shareOf(n)+1, total) // it was rounded down
	return cluster.Bytes(mulDiv(max(0, total-int64(s.total)*overheadKiB), share, total)) * kib
}

// byFill is a heap of nodes ordered by their mass relative to per, which is their weight or their share.
type byFill struct {
	*state
	per   []int64
	nodes []int32
	down  bool // fullest first rather than emptiest first
}

func (h *byFill) Len() int { return len(h.nodes) }
func (h *byFill) Less(i, j int) bool {
	a, b := h.nodes[i], h.nodes[j]
	if c := compareRatios(h.nodeMass(a), h.per[a], h.nodeMass(b), h.per[b]); c != 0 {
		return c < 0 != h.down
	}
	return a < b
}
func (h *byFill) Swap(i, j int) { h.nodes[i], h.nodes[j] = h.nodes[j], h.nodes[i] }
func (h *byFill) Push(x any)    { h.nodes = append(h.nodes, x.(int32)) }
func (h *byFill) Pop() any {
	last := h.nodes[len(h.nodes)-1]
	h.nodes = h.nodes[:len(h.nodes)-1]
	return last
}

// balanceByBytes plans from scratch: it places the leaving partitions and then levels the nodes.
func (s *state) balanceByBytes(pack bool) {
	s.openAll()
	if pack {
		s.pack()
	}
	leaving := s.leaving
	s.placeLargestFirst()
	// Level only if no leaving partition was just placed. Otherwise a node could be above its share because of data
	// that has not arrived yet.
	if s.byBytes.uneven = !s.within(unevenPercent); !s.byBytes.uneven || s.leaving != leaving {
		return
	}
	if s.capShares(); !s.within(unevenPercent) {
		s.level()
	}
}

// placeLargestFirst puts each leaving partition on the emptiest node with enough space, or on one of the next emptiest
// if that keeps it away from related partitions.
func (s *state) placeLargestFirst() {
	if s.leaving == 0 {
		return
	}
	empty := &byFill{state: s, per: s.weight, nodes: slices.Clone(s.receivers)}
	heap.Init(empty)
	tooLarge := unlimited
	for _, i := range s.largestLeaving() {
		if s.size(i) >= tooLarge {
			continue
		}
		s.loadRelated(s.topicOf(i), i)
		best, bestNear := none, together+1
		seen, fit := []int32(nil), 0
		for len(empty.nodes) > 0 && fit < drainScan && bestNear != apart {
			n := heap.Pop(empty).(int32)
			seen = append(seen, n)
			if s.space(n, highMark) < s.size(i) {
				s.spaceLimited = true
				continue
			}
			fit++
			if near := s.proximity(n); near < bestNear {
				best, bestNear = n, near
			}
		}
		if best == none {
			tooLarge = s.size(i)
		} else {
			s.transfer(i, best)
		}
		for _, n := range seen {
			heap.Push(empty, n)
		}
	}
}

// transfer plans a move of partition i to node n. Unlike place, it needs no earlier call of enter, and leaves the topic
// counts in s.spread at zero.
func (s *state) transfer(i, n int32) {
	s.place(i, n)
	s.spread.byNode[n], s.spread.byZone[s.zone[n]] = 0, 0
	if o := s.owner[i]; o != n {
		s.spread.byNode[o], s.spread.byZone[s.zone[o]] = 0, 0
	}
}

// level moves partitions from full to empty nodes until all are near their share or no move helps.
func (s *state) level() {
	full, empty := &byFill{state: s, per: s.byBytes.share, down: true}, &byFill{state: s, per: s.byBytes.share}
	for _, n := range s.receivers {
		if s.nodeMass(n) > s.shareOf(n) {
			full.nodes = append(full.nodes, n)
		} else if s.shareOf(n) > 0 {
			empty.nodes = append(empty.nodes, n)
		}
	}
	heap.Init(empty)
	picks := s.pickable(full.nodes)
	first := slices.Collect(empty.first(levelScan))
	full.nodes = slices.DeleteFunc(full.nodes, func(n int32) bool {
		return !s.worthShedding(n, empty, first, picks[n])
	})
	heap.Init(full)
	for len(full.nodes) > 0 && len(empty.nodes) > 0 {
		from := full.nodes[0]
		if s.nodeMass(from) <= s.shareOf(from) || s.near(from, evenPercent) && s.near(empty.nodes[0], evenPercent) {
			break
		}
		mine := picks[from]
		at, k := s.pick(from, empty, mine)
		if at < 0 {
			heap.Pop(full)
			continue
		}
		s.transfer(mine[at], empty.nodes[k])
		picks[from] = slices.Delete(mine, at, at+1)
		heap.Fix(full, 0)
		heap.Fix(empty, k)
	}
	s.byBytes.uneven = !s.within(evenPercent)
}

// within reports whether every receiver is near its share.
func (s *state) within(percent int64) bool {
	for _, n := range s.receivers {
		if !s.near(n, percent) {
			return false
		}
	}
	return true
}

func (s *state) near(n int32, percent int64) bool {
	return abs(s.nodeMass(n)-s.shareOf(n)) <= s.tolerance(n, percent)
}

// pickable lists the movable partitions of the given nodes, by node and smallest first.
func (s *state) pickable(nodes []int32) [][]int32 {
	out := s.homesOf(nodes, manyPartitions)
	for _, n := range nodes {
		slices.SortStableFunc(out[n], func(a, b int32) int { return cmp.Compare(s.bytes[a], s.bytes[b]) })
	}
	return out
}

// worthShedding reports whether the partitions that node from can usefully give to the emptiest nodes add up to a
// significant part of its excess. See worthShare.
func (s *state) worthShedding(from int32, empty *byFill, first []int, mine []int32) bool {
	excess, sum, end := s.nodeMass(from)-s.shareOf(from), int64(0), 0
	for _, k := range first {
		end = max(end, s.improving(from, empty.nodes[k], mine))
	}
	for _, i := range mine[:end] {
		sum += s.mass(i)
	}
	return sum >= excess/worthShare
}

// improvesBalance reports whether moving partition i leaves node to less full than node from is now. It allows for a
// rounding error of 1 KiB on each side.
func (s *state) improvesBalance(i, from, to int32) bool {
	return (s.nodeMass(to)+s.mass(i)+2)*s.weight[from] < s.nodeMass(from)*s.weight[to]
}

// improving returns how many of mine, which is sorted by size, fit on node to and would improve the balance there.
func (s *state) improving(from, to int32, mine []int32) int {
	space := s.space(to, lowMark)
	end := sort.Search(len(mine), func(k int) bool { return !s.improvesBalance(mine[k], from, to) })
	fit := sort.Search(end, func(k int) bool { return s.size(mine[k]) > space })
	s.spaceLimited = s.spaceLimited || fit < end
	return fit
}

// pick chooses a move off node from. It returns an index in mine, the node's movable partitions, and the heap index of
// the destination: the emptiest node that stays near its share, or else the one that ends up least full. at is -1 if
// there is no move.
func (s *state) pick(from int32, empty *byFill, mine []int32) (at, index int) {
	at = -1
	var leastMass, leastShare int64
	for k := range empty.first(levelScan) {
		to := empty.nodes[k]
		fit := s.bestFit(from, to, mine)
		if fit < 0 {
			continue
		}
		mass, share := s.nodeMass(to)+s.mass(mine[fit]), s.shareOf(to)
		if at >= 0 && fit < at {
			continue // a smaller partition would not replace the move that overshoots
		}
		if mass <= share+s.tolerance(to, aimPercent) {
			return fit, k
		}
		if at < 0 || compareRatios(mass, share, leastMass, leastShare) < 0 {
			at, index, leastMass, leastShare = fit, k, mass, share
		}
	}
	return at, index
}

// first yields the indices of the first n nodes of the heap, in order.
func (h *byFill) first(n int) iter.Seq[int] {
	return func(yield func(int) bool) {
		next := []int{0}[:min(1, len(h.nodes))]
		for ; n > 0 && len(next) > 0; n-- {
			best := 0
			for k := range next {
				if h.Less(next[k], next[best]) {
					best = k
				}
			}
			k := next[best]
			if !yield(k) {
				return
			}
			next = slices.Delete(next, best, best+1)
			for c := 2*k + 1; c <= 2*k+2 && c < len(h.nodes); c++ {
				next = append(next, c)
			}
		}
	}
}

// bestFit returns the index in mine of the partition that should move between the two nodes, or -1. It prefers a
// partition that has no related partition on the destination.
func (s *state) bestFit(from, to int32, mine []int32) int {
	second, examined := -1, 0
	for at := range s.bySuitability(from, to, mine) {
		if examined++; examined > levelPicks {
			break
		}
		switch i := mine[at]; {
		case s.addsSharing(i, to):
			if second < 0 && s.outweighsSeparation(i, from, to) {
				second = at
			}
		default:
			if s.loadRelated(s.topicOf(i), i); s.proximity(to) == apart {
				return at
			} else if second < 0 {
				second = at
			}
		}
	}
	return second
}

// bySuitability yields the indices in mine of the partitions whose move improves the balance and fits, best first:
//
//  1. those that bring the nodes near their shares in one move, smallest first;
//  2. those that are too small for that, largest first;
//  3. those that overshoot, smallest first.
//
// If the source must shed one of the third kind in any case, these come first, while the destination is still empty.
func (s *state) bySuitability(from, to int32, mine []int32) iter.Seq[int] {
	end := s.improving(from, to, mine)
	atLeast := func(mass int64) int { return sort.Search(end, func(k int) bool { return s.mass(mine[k]) >= mass }) }
	excess, deficit := s.nodeMass(from)-s.shareOf(from), s.shareOf(to)-s.nodeMass(to)
	slackFrom, slackTo := s.tolerance(from, aimPercent), s.tolerance(to, aimPercent)
	large := atLeast(min(excess+slackFrom, deficit+slackTo) + 1)
	wanted := min(max(excess-slackFrom, deficit-slackTo), excess, deficit)
	enough := min(large, atLeast(wanted))
	missing := max(excess-slackFrom, wanted)
	for k := large - 1; k >= 0 && missing > 0 && large <= levelLookahead; k-- {
		missing -= s.mass(mine[k])
	}
	overshoot := missing > 0 && large <= levelLookahead
	return func(yield func(int) bool) {
		run := func(first, stop, step int) bool {
			for k := first; k != stop; k += step {
				if !yield(k) {
					return false
				}
			}
			return true
		}
		if overshoot {
			_ = run(large, end, 1) && run(large-1, -1, -1)
		} else {
			_ = run(enough, large, 1) && run(enough-1, -1, -1) && run(large, end, 1)
		}
	}
}

// outweighsSeparation reports whether moving partition i improves the balance by more than follower separation
// tolerates. Otherwise separation would undo the move.
func (s *state) outweighsSeparation(i, from, to int32) bool {
	if s.near(from, unevenPercent) && s.near(to, unevenPercent) {
		return false
	}
	tolerance := s.tolerance(to, unevenPercent)
	return (s.nodeMass(to)+s.mass(i)+tolerance)*s.weight[from] < s.nodeMass(from)*s.weight[to]
}
