package planner

import (
	"cmp"
	"container/heap"
	"math"
	"slices"
	"sort"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Balance by bytes: nodes share what partitions weigh instead of how many they are. Everything here is greedy: largest
// first to the emptiest node (Graham's LPT rule, Bounds on Multiprocessing Timing Anomalies, 1969), then single moves
// from a node above its share to one below, each of which leaves the latter less full than the former was.
// Who gives takes nothing in the same plan, so any part of the plan improves things on its own: the sorted list of
// what nodes hold falls with each move, planning again comes to an end, and nothing moves in circles.

const (
	// kib is the unit in which weights are counted, so that products with a node's weight do not overflow.
	kib = 1 << 10
	// ownWeight is what a partition weighs beside its bytes, in KiB: empty ones are spread too.
	ownWeight = 1 << 10
	// unevenPercent is how far a node may be from its share before levelling begins, and evenPercent how near all are
	// brought then: what grows a little does not move something each time.
	unevenPercent = 10
	evenPercent   = 5
	// levelScan bounds the emptiest nodes that are looked at for one partition, when they have room.
	levelScan = 8
	// levelPicks bounds the partitions that are looked at for one move.
	levelPicks = 16
	// manyPartitions is a share without bound.
	manyPartitions = math.MaxInt32
	// worthShare is the part of what a node has too much that those of its partitions that may go have to make up:
	// beside one of 100 GiB the empty ones stay.
	worthShare = 20
	// driftShare is the part of all weight that may be written before a kept plan is made anew.
	driftShare = 32
)

// heft is what partition i weighs, in KiB.
func (f *facts) heft(i int32) int64 { return heftOf(f.size(i)) }

func heftOf(size int64) int64 { return size/kib + ownWeight }

// held is what node n weighs, in KiB, planned moves included.
func (s *state) held(n int32) int64 { return s.load[n]/kib + int64(s.cnt[n])*ownWeight }

// openAll lets every receiver take as many partitions as it has room for.
func (s *state) openAll() {
	for i := range s.nodes {
		s.low[i], s.excess[i], s.plus[i], s.capac[i] = none, 0, false, manyPartitions
	}
	s.surplus, s.paired, s.extra = 0, 0, 0
	s.open = append(s.open[:0], s.recv...)
	s.fair = 0
	for _, n := range s.recv {
		s.low[n] = manyPartitions
		s.fair += s.held(n)
	}
	for i, k := range s.kinds {
		if k == leaving {
			s.fair += s.heft(int32(i))
		}
	}
}

// shareOf is what node n should hold when bytes are balanced, in KiB.
func (s *state) shareOf(n int32) int64 { return s.fair / s.weighs * s.weight[n] }

// byteShare is the share of node n for people: without what partitions weigh beside their bytes.
func (s *state) byteShare(n int32) cluster.Bytes {
	return cluster.Bytes(max(0, s.fair-int64(s.total)*ownWeight)/s.weighs*s.weight[n]) * kib
}

// byFill is a heap of nodes by how full they are.
type byFill struct {
	*state
	nodes []int32
	down  bool // the fullest on top, else the emptiest
}

func (h *byFill) Len() int { return len(h.nodes) }
func (h *byFill) Less(i, j int) bool {
	a, b := h.nodes[i], h.nodes[j]
	x, y := h.held(a)*h.weight[b], h.held(b)*h.weight[a]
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

// levelOut makes a plan when bytes are balanced: it places what leaves draining nodes and then evens out what nodes
// hold.
func (s *state) levelOut(pack bool) {
	s.openAll()
	if pack {
		s.pack()
	}
	leaving := s.leaving
	s.placeLargestFirst()
	// Draining comes first: what is above its share may be so by what has yet to come.
	if s.uneven = !s.within(unevenPercent); s.uneven && s.leaving == leaving {
		s.level()
	}
}

// placeLargestFirst places what leaves, each on the emptiest node with room; off related partitions where one of
// the next emptiest allows that.
func (s *state) placeLargestFirst() {
	if s.leaving == 0 {
		return
	}
	empty := &byFill{state: s, nodes: slices.Clone(s.recv)}
	heap.Init(empty)
	noRoom := unlimited
	for _, i := range s.largestLeaving() {
		if s.size(i) >= noRoom {
			continue
		}
		s.relate(s.topicOf(i), i)
		best, bestNear := none, together+1
		seen, fit := []int32(nil), 0
		for len(empty.nodes) > 0 && fit < levelScan && bestNear != apart {
			n := heap.Pop(empty).(int32)
			seen = append(seen, n)
			if s.room[n] < s.size(i) {
				s.tight = true
				continue
			}
			fit++
			if near := s.beside(n); near < bestNear {
				best, bestNear = n, near
			}
		}
		if best == none {
			noRoom = s.size(i)
		} else {
			s.transfer(i, best)
		}
		for _, n := range seen {
			heap.Push(empty, n)
		}
	}
}

// transfer plans partition i onto node n. Spread over nodes and zones is not kept here.
func (s *state) transfer(i, n int32) {
	s.place(i, n)
	s.tcnt[n], s.zcnt[s.zone[n]] = 0, 0
	if o := s.owner[i]; o != n {
		s.tcnt[o], s.zcnt[s.zone[o]] = 0, 0
	}
}

// level moves from full to empty nodes until all are near their share, or nothing makes it better.
func (s *state) level() {
	full, empty := &byFill{state: s, down: true}, &byFill{state: s}
	for _, n := range s.recv {
		if s.held(n) > s.shareOf(n) {
			full.nodes = append(full.nodes, n)
		} else {
			empty.nodes = append(empty.nodes, n)
		}
	}
	heap.Init(empty)
	picks := s.pickable(full.nodes)
	first := empty.first(levelScan)
	full.nodes = slices.DeleteFunc(full.nodes, func(n int32) bool { return !s.worth(n, empty, first, picks[n]) })
	heap.Init(full)
	for len(full.nodes) > 0 {
		from := full.nodes[0]
		if s.held(from) <= s.shareOf(from) || s.near(from, evenPercent) && s.near(empty.nodes[0], evenPercent) {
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
	s.uneven = !s.within(evenPercent)
}

// within reports whether every receiver is near its share.
func (s *state) within(percent int64) bool {
	for _, n := range s.recv {
		if !s.near(n, percent) {
			return false
		}
	}
	return true
}

func (s *state) near(n int32, percent int64) bool {
	share := s.shareOf(n)
	return abs(s.held(n)-share) <= share/100*percent
}

// pickable lists by node the partitions that may be picked, the lightest first.
func (s *state) pickable(nodes []int32) [][]int32 {
	out := s.homesOf(nodes, manyPartitions)
	for _, n := range nodes {
		slices.SortStableFunc(out[n], func(a, b int32) int { return cmp.Compare(s.bytes[a], s.bytes[b]) })
	}
	return out
}

// worth reports whether what may go from a node to one of the emptiest makes up some of what it has too much.
func (s *state) worth(from int32, empty *byFill, first []int, mine []int32) bool {
	much, sum := s.held(from)-s.shareOf(from), int64(0)
	for _, i := range mine {
		if slices.ContainsFunc(first, func(k int) bool { return s.better(i, from, empty.nodes[k]) }) {
			sum += s.heft(i)
		}
	}
	return sum >= much/worthShare
}

// better reports whether partition i leaves node to less full than from was. Rounding to KiB may be off by one on each
// side.
func (s *state) better(i, from, to int32) bool {
	return (s.held(to)+s.heft(i)+2)*s.weight[from] < s.held(from)*s.weight[to]
}

// pick chooses what node from gives away, as an index in mine, and who gets it, as one in empty: of the emptiest the
// first with which it goes, and what comes nearest to making both equally full. It returns -1 when there is nothing.
func (s *state) pick(from int32, empty *byFill, mine []int32) (at, k int) {
	for _, k := range empty.first(levelScan) {
		if at := s.fitting(from, empty.nodes[k], mine); at >= 0 {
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

// fitting chooses a partition of from for node to, as an index in mine, or -1: one that is not beside a related
// partition there, if one of those looked at is such.
func (s *state) fitting(from, to int32, mine []int32) int {
	hf, ht, wf, wt := s.held(from), s.held(to), s.weight[from], s.weight[to]
	ideal := (hf*wt - ht*wf) / (wf + wt)
	up := sort.Search(len(mine), func(k int) bool { return s.heft(mine[k]) > ideal })
	down, second := up-1, -1
	for range levelPicks {
		at := down
		switch upper := up < len(mine) && s.better(mine[up], from, to); {
		case down >= 0 && (!upper || ideal-s.heft(mine[down]) <= s.heft(mine[up])-ideal):
			down--
		case upper:
			at = up
			up++
		default:
			return second
		}
		switch i := mine[at]; {
		case !s.better(i, from, to):
		case s.room[to] < s.size(i):
			s.tight = true
		case s.addsSharing(i, to):
			if second < 0 && s.outweighsSeparation(i, from, to) {
				second = at
			}
		default:
			if s.relate(s.topicOf(i), i); s.beside(to) == apart {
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
	return (s.held(to)+s.heft(i)+tolerance)*s.weight[from] < s.held(from)*s.weight[to]
}
