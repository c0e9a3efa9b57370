package planner

import (
	"cmp"
	"container/heap"
	"math"
	"slices"
	"sort"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Balancing by bytes evens out the mass of the nodes: the size of their partitions plus a fixed overhead for each. The
// algorithm is greedy. It first places leaving partitions, largest first, on the emptiest node (Graham's LPT rule,
// Bounds on Multiprocessing Timing Anomalies, 1969). It then moves single partitions from nodes above their share to
// nodes below it, provided that the destination ends up less full than the source was.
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
	// levelScan is how many of the emptiest nodes are considered as the destination of one partition.
	levelScan = 8
	// levelPicks bounds the partitions examined for one move.
	levelPicks = 16
	// manyPartitions stands for an unlimited share.
	manyPartitions = math.MaxInt32
	// A node sheds only if its movable partitions add up to at least 1/worthShare of its excess. This keeps empty
	// partitions from being moved off a node that one huge partition overloads.
	worthShare = 20
	// A cached plan is dropped once sizes have changed by more than 1/driftShare of the total mass.
	driftShare = 32
)

// mass returns the size of partition i plus the fixed overhead, in KiB.
func (f *facts) mass(i int32) int64 { return massOf(f.size(i)) }

func massOf(size int64) int64 { return size/kib + overheadKiB }

// nodeMass returns the mass of node n's partitions, including planned moves.
func (s *state) nodeMass(n int32) int64 { return s.load[n]/kib + int64(s.count[n])*overheadKiB }

// openAll lifts the limits on partition counts, leaving only free space, and computes the total mass.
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
}

// shareOf returns the mass that node n should hold.
func (s *state) shareOf(n int32) int64 { return s.byBytes.totalMass / s.totalWeight * s.weight[n] }

// byteShare returns node n's share for display, without the per-partition overhead.
func (s *state) byteShare(n int32) cluster.Bytes {
	return cluster.Bytes(max(0, s.byBytes.totalMass-int64(s.total)*overheadKiB)/s.totalWeight*s.weight[n]) * kib
}

// byFill is a heap of nodes ordered by mass relative to weight.
type byFill struct {
	*state
	nodes []int32
	down  bool // fullest first rather than emptiest first
}

func (h *byFill) Len() int { return len(h.nodes) }
func (h *byFill) Less(i, j int) bool {
	a, b := h.nodes[i], h.nodes[j]
	x, y := h.nodeMass(a)*h.weight[b], h.nodeMass(b)*h.weight[a]
	if x != y {
		return x < y != h.down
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
	if s.byBytes.uneven = !s.within(unevenPercent); s.byBytes.uneven && s.leaving == leaving {
		s.level()
	}
}

// placeLargestFirst puts each leaving partition on the emptiest node with enough space, or on one of the next emptiest
// if that keeps it away from related partitions.
func (s *state) placeLargestFirst() {
	if s.leaving == 0 {
		return
	}
	empty := &byFill{state: s, nodes: slices.Clone(s.receivers)}
	heap.Init(empty)
	tooLarge := unlimited
	for _, i := range s.largestLeaving() {
		if s.size(i) >= tooLarge {
			continue
		}
		s.loadRelated(s.topicOf(i), i)
		best, bestNear := none, together+1
		seen, fit := []int32(nil), 0
		for len(empty.nodes) > 0 && fit < levelScan && bestNear != apart {
			n := heap.Pop(empty).(int32)
			seen = append(seen, n)
			if s.free[n] < s.size(i) {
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

// transfer is like place for callers that have not entered the partition's topic.
func (s *state) transfer(i, n int32) {
	s.place(i, n)
	s.spread.byNode[n], s.spread.byZone[s.zone[n]] = 0, 0
	if o := s.owner[i]; o != n {
		s.spread.byNode[o], s.spread.byZone[s.zone[o]] = 0, 0
	}
}

// level moves partitions from full to empty nodes until all are near their share or no move helps.
func (s *state) level() {
	full, empty := &byFill{state: s, down: true}, &byFill{state: s}
	for _, n := range s.receivers {
		if s.nodeMass(n) > s.shareOf(n) {
			full.nodes = append(full.nodes, n)
		} else {
			empty.nodes = append(empty.nodes, n)
		}
	}
	heap.Init(empty)
	picks := s.pickable(full.nodes)
	first := empty.first(levelScan)
	full.nodes = slices.DeleteFunc(full.nodes, func(n int32) bool {
		return !s.worthShedding(n, empty, first, picks[n])
	})
	heap.Init(full)
	for len(full.nodes) > 0 {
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
	share := s.shareOf(n)
	return abs(s.nodeMass(n)-share) <= share/100*percent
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
	excess, sum := s.nodeMass(from)-s.shareOf(from), int64(0)
	for _, i := range mine {
		if slices.ContainsFunc(first, func(k int) bool { return s.improvesBalance(i, from, empty.nodes[k]) }) {
			sum += s.mass(i)
		}
	}
	return sum >= excess/worthShare
}

// improvesBalance reports whether moving partition i leaves node to less full than node from is now. It allows for a
// rounding error of 1 KiB on each side.
func (s *state) improvesBalance(i, from, to int32) bool {
	return (s.nodeMass(to)+s.mass(i)+2)*s.weight[from] < s.nodeMass(from)*s.weight[to]
}

// pick chooses a move off node from. It returns an index in mine, the node's movable partitions, and the heap index of
// the emptiest node that can take one of them. at is -1 if there is no such move.
func (s *state) pick(from int32, empty *byFill, mine []int32) (at, k int) {
	for _, k := range empty.first(levelScan) {
		if at := s.bestFit(from, empty.nodes[k], mine); at >= 0 {
			return at, k
		}
	}
	return -1, 0
}

// first lists the indices of the first n nodes of the heap, in order.
func (h *byFill) first(n int) []int {
	var out, next []int
	if len(h.nodes) > 0 {
		next = append(next, 0)
	}
	for len(out) < n && len(next) > 0 {
		best := 0
		for k := range next {
			if h.Less(next[k], next[best]) {
				best = k
			}
		}
		k := next[best]
		out = append(out, k)
		next = slices.Delete(next, best, best+1)
		for c := 2*k + 1; c <= 2*k+2 && c < len(h.nodes); c++ {
			next = append(next, c)
		}
	}
	return out
}

// bestFit returns the index in mine of the partition whose move would most nearly equalize the two nodes, or -1. It
// prefers a partition that has no related partition on the destination.
func (s *state) bestFit(from, to int32, mine []int32) int {
	hf, ht, wf, wt := s.nodeMass(from), s.nodeMass(to), s.weight[from], s.weight[to]
	ideal := (hf*wt - ht*wf) / (wf + wt)
	up := sort.Search(len(mine), func(k int) bool { return s.mass(mine[k]) > ideal })
	down, second := up-1, -1
	for range levelPicks {
		at := down
		switch upper := up < len(mine) && s.improvesBalance(mine[up], from, to); {
		case down >= 0 && (!upper || ideal-s.mass(mine[down]) <= s.mass(mine[up])-ideal):
			down--
		case upper:
			at = up
			up++
		default:
			return second
		}
		switch i := mine[at]; {
		case !s.improvesBalance(i, from, to):
		case s.free[to] < s.size(i):
			s.spaceLimited = true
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

// outweighsSeparation reports whether moving partition i improves the balance by more than follower separation
// tolerates. Otherwise separation would undo the move.
func (s *state) outweighsSeparation(i, from, to int32) bool {
	if s.near(from, unevenPercent) && s.near(to, unevenPercent) {
		return false
	}
	tolerance := s.shareOf(to) / 100 * unevenPercent
	return (s.nodeMass(to)+s.mass(i)+tolerance)*s.weight[from] < s.nodeMass(from)*s.weight[to]
}
