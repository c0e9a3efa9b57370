package planner

import (
	"cmp"
	"iter"
	"slices"
)

// Follower separation is a local search on the balanced plan. It relocates a partition that shares a node or zone
// with a peer, then extends that step to a chain of relocations that restores balance. Every prefix of a chain must
// lower the total sharing cost, which prunes the search and guarantees that it ends.

const (
	// maxChain is the most relocations in one chain.
	maxChain = 4
	// swapBudget bounds the candidates examined per plan for chains of up to two steps, and chainBudget those for
	// each longer length. Pairs that remain are revisited once the planned moves have started.
	swapBudget  = 2_000_000
	chainBudget = 200_000
	// maxSearch bounds the candidates examined for one partition.
	maxSearch = 50_000
	// maxFailures is the number of consecutive failed searches after which a node is skipped, so that inseparable
	// pairs do not use up the budget.
	maxFailures = 16
)

// purpose records why follower separation needs a move.
type purpose uint8

const (
	leaveSharedNode purpose = iota + 1
	leaveSharedZone
	restoreBalance
)

// relocation changes the planned node of one partition.
type relocation struct{ partition, from, to int32 }

// score ranks chains by the change that they make. Lower is better; fields are in order of importance.
type score struct {
	sharing int
	// overlaps counts moves to a node that a peer has not left yet.
	overlaps int
	moves    int
	// topics counts steps in a different topic than the first, which can make a topic's spread less even.
	topics int
	bytes  int64
}

func (a score) less(b score) bool {
	return cmp.Or(cmp.Compare(a.sharing, b.sharing), cmp.Compare(a.overlaps, b.overlaps),
		cmp.Compare(a.moves, b.moves), cmp.Compare(a.topics, b.topics), cmp.Compare(a.bytes, b.bytes)) < 0
}

// separator is the state of one call of separate.
type separator struct {
	*state
	budget int // candidates left to examine
	// lower and upper bound each receiver's fill.
	lower, upper []int64
	// arriving and resident list relocation candidates by node. Entries can be outdated; pos is authoritative.
	arriving, resident [][]int32
	ignoreCooldown     bool

	chain, best []relocation
	bestScore   score
	peers       [maxChain][]peer // one buffer per step
	// examined counts the candidates of the current search. Once the search has a result, it stops when examined
	// reaches enough.
	examined, enough int
	rotation         int
}

// separate moves followers away from their parents as far as balance allows.
func (s *state) separate() {
	if !s.hasFollowers() {
		return
	}
	defer s.releaseSettled()()
	s.separation.purposes = map[int32]purpose{}
	if shared := s.sharing(sharedZoneCost); len(shared) > 0 {
		x := newSeparator(s)
		for length := 2; length <= maxChain && len(shared) > 0; length++ {
			x.budget = s.budgetShare(chainBudget)
			if length == 2 {
				x.budget = s.budgetShare(swapBudget)
			}
			for x.sweep(shared, length, x.apply) {
				shared = s.sharing(sharedZoneCost)
			}
		}
		s.separation.unseparated = len(shared) > 0
		if slices.Contains(s.kinds, resting) {
			x.ignoreCooldown, x.budget = true, s.budgetShare(chainBudget)
			x.sweep(s.sharing(sharedNodeCost), 2, x.noteSeparableLater)
		}
	}
	s.explainSeparation()
}

// sharing lists the partitions whose sharing cost is at least minCost, those on a shared node first.
func (s *state) sharing(minCost int) []int32 {
	var sameNode, sameZone []int32
	var peers []peer
	for i := range s.pairedPartitions() {
		peers = s.peersOf(i, peers)
		switch cost := s.sharingCost(peers, s.finalNode(i)); {
		case cost >= sharedNodeCost:
			sameNode = append(sameNode, i)
		case cost >= minCost:
			sameZone = append(sameZone, i)
		}
	}
	// Redirecting a planned move is free, so those go first.
	stays := func(i int32) int32 { return -min(s.dest[i], 0) }
	for _, list := range [][]int32{sameNode, sameZone} {
		slices.SortStableFunc(list, func(a, b int32) int { return cmp.Compare(stays(a), stays(b)) })
	}
	return append(sameNode, sameZone...)
}

// pairedPartitions yields the partitions that can have peers. Newer topics come first, so that a follower moves in
// preference to its parent, which has the producers.
func (s *state) pairedPartitions() iter.Seq[int32] {
	return func(yield func(int32) bool) {
		for _, t := range slices.Backward(s.topics) {
			if !t.related && len(s.remote[t.id]) == 0 {
				continue
			}
			for i := t.begin; i < t.end; i++ {
				if !yield(i) {
					return
				}
			}
		}
	}
}

func newSeparator(s *state) *separator {
	n := len(s.nodes)
	x := &separator{
		state: s, lower: make([]int64, n), upper: make([]int64, n),
		arriving: make([][]int32, n), resident: make([][]int32, n),
	}
	for _, n := range s.receivers {
		lower, upper := int64(s.shares.floor[n]), int64(s.shares.floor[n])
		if s.lim.ByBytes {
			tolerance := s.tolerance(n, unevenPercent)
			lower, upper = s.shareOf(n)-tolerance, s.shareOf(n)+tolerance
		} else if s.shares.mayRoundUp[n] {
			upper++
		}
		// A node that is already outside its share may stay there, but not get further from it.
		x.lower[n], x.upper[n] = min(lower, x.fill(n)), max(upper, x.fill(n))
	}
	for i, n := range s.pos {
		switch {
		case s.dest[i] != none:
			x.arriving[n] = append(x.arriving[n], int32(i))
		case s.kinds[i] == home || s.kinds[i] == resting:
			x.resident[n] = append(x.resident[n], int32(i))
		}
	}
	return x
}

// fill returns node n's load: its mass when balancing by bytes, and its partition count otherwise.
func (x *separator) fill(n int32) int64 {
	if x.lim.ByBytes {
		return x.nodeMass(n)
	}
	return int64(x.count[n])
}

func (x *separator) movable(i int32) bool {
	return x.dest[i] != none || x.kinds[i] == home || x.kinds[i] == resting && x.ignoreCooldown
}

// sweep searches a chain of at most length steps for each partition and calls found with the result in x.best.
// It reports whether it found any.
func (x *separator) sweep(partitions []int32, length int, found func()) (improved bool) {
	failures := make([]int, len(x.nodes))
	x.enough = x.budget / (2*len(partitions) + 1)
	for _, i := range partitions {
		from := x.pos[i]
		if x.budget <= 0 || !x.movable(i) || failures[from] >= maxFailures {
			continue
		}
		if x.peers[0] = x.peersOf(i, x.peers[0]); x.sharingCost(x.peers[0], from) == 0 {
			continue
		}
		x.best, x.examined = x.best[:0], 0
		if owner := x.owner[i]; x.isReceiver[owner] {
			x.tryStep(i, []int32{owner}, score{}, length)
		}
		x.tryStep(i, x.receivers, score{}, length)
		x.budget -= x.examined
		x.rotation += x.examined
		if len(x.best) == 0 {
			failures[from]++
			continue
		}
		failures[from], improved = 0, true
		found()
	}
	return improved
}

// candidates yields list from a rotating offset until the search is over.
func (x *separator) candidates(list []int32) iter.Seq[int32] {
	return func(yield func(int32) bool) {
		for k := range list {
			x.examined++
			over := x.examined > maxSearch || len(x.best) > 0 && x.examined > x.enough
			if over || !yield(list[(k+x.rotation)%len(list)]) {
				return
			}
		}
	}
}

// tryStep extends the chain by relocating partition i to each of the nodes in turn.
func (x *separator) tryStep(i int32, nodes []int32, sum score, length int) {
	step, from := len(x.chain), x.pos[i]
	x.peers[step] = x.peersOf(i, x.peers[step])
	sum = x.addPosition(sum, i, from, -1)
	if step > 0 && x.topicOf(i) != x.topicOf(x.chain[0].partition) {
		sum.topics++
	}
	for to := range x.candidates(nodes) {
		next := x.addPosition(sum, i, to, 1)
		if to == from || next.sharing >= 0 {
			continue
		}
		if to != x.owner[i] && x.space(to, lowMark) < x.size(i) {
			x.spaceLimited = true
			continue
		}
		x.chain = append(x.chain, relocation{i, from, to})
		x.relocate(i, to)
		x.complete(next, length)
		x.relocate(i, from)
		x.chain = x.chain[:step]
	}
}

// addPosition adds (sign 1) or subtracts (sign -1) the score of the current step's partition i ending up on node n.
func (x *separator) addPosition(sum score, i, n int32, sign int) score {
	peers := x.peers[len(x.chain)]
	sum.sharing += sign * x.sharingCost(peers, n)
	if n != x.owner[i] {
		sum.moves += sign
		sum.bytes += int64(sign) * x.mass(i)
		if slices.ContainsFunc(peers, func(p peer) bool { return p.owner == n }) {
			sum.overlaps += sign
		}
	}
	return sum
}

// complete records the chain if it is balanced, and otherwise tries the steps that could balance it.
func (x *separator) complete(sum score, length int) {
	over, under := x.imbalance()
	lastStep := len(x.chain) == length-1
	switch {
	case over == none && under == none:
		if len(x.best) == 0 || sum.less(x.bestScore) {
			x.best, x.bestScore = append(x.best[:0], x.chain...), sum
		}
	case len(x.chain) == length:
	case over == none:
		for from := range x.candidates(x.receivers) {
			if from != under && (!lastStep || x.fill(from) > x.lower[from]) {
				x.tryStepsFrom(from, []int32{under}, sum, length)
			}
		}
	case under != none && lastStep:
		x.tryStepsFrom(over, []int32{under}, sum, length)
	default:
		x.tryStepsFrom(over, x.receivers, sum, length)
	}
}

// imbalance returns a node that the chain overfills and one that it underfills, or none.
func (x *separator) imbalance() (over, under int32) {
	over, under = none, none
	for _, r := range x.chain {
		if x.fill(r.to) > x.upper[r.to] && !x.tradesPlaces(r.to, r.from, 1) {
			over = r.to
		}
		if x.fill(r.from) < x.lower[r.from] && !x.tradesPlaces(r.from, r.to, -1) {
			under = r.from
		}
	}
	return over, under
}

// tradesPlaces reports whether the chain merely swaps the loads of two nodes: n ends up at most slightly fuller (sign
// 1) or emptier (sign -1) than node other was before. It applies only when balancing by bytes. With a few large
// partitions no layout is near the shares, so such a chain is as balanced as any other.
func (x *separator) tradesPlaces(n, other int32, sign int64) bool {
	if !x.lim.ByBytes {
		return false
	}
	before := x.fill(other)
	for _, r := range x.chain {
		switch other {
		case r.from:
			before += x.mass(r.partition)
		case r.to:
			before -= x.mass(r.partition)
		}
	}
	return sign*(x.fill(n)-before*x.weight[n]/x.weight[other]) <= x.tolerance(n, evenPercent)
}

func (x *separator) tryStepsFrom(from int32, nodes []int32, sum score, length int) {
	for _, list := range [][]int32{x.arriving[from], x.resident[from]} {
		for i := range x.candidates(list) {
			inChain := slices.ContainsFunc(x.chain, func(r relocation) bool { return r.partition == i })
			if x.pos[i] == from && x.movable(i) && !inChain {
				x.tryStep(i, nodes, sum, length)
			}
		}
	}
}

// relocate changes the planned node of partition i and updates the node totals. It leaves dest to the caller.
func (s *state) relocate(i, to int32) {
	from, size := s.pos[i], s.size(i)
	s.pos[i] = to
	s.count[from]--
	s.count[to]++
	s.load[from] -= size
	s.load[to] = saturatingAdd(s.load[to], size)
	// The owner's disk holds the partition either way.
	if from != s.owner[i] && s.free[from] != unlimited {
		s.free[from] += size
	}
	if to != s.owner[i] && s.free[to] != unlimited {
		s.free[to] = saturatingSub(s.free[to], size)
	}
}

// apply adds the best chain to the plan.
func (x *separator) apply() {
	for _, r := range x.best {
		i := r.partition
		x.relocate(i, r.to)
		if r.to == x.owner[i] {
			x.dest[i] = none
			x.resident[r.to] = append(x.resident[r.to], i)
			continue
		}
		x.dest[i] = r.to
		x.arriving[r.to] = append(x.arriving[r.to], i)
		if x.kinds[i] == home && !x.aboveShare(x.owner[i]) {
			x.separation.purposes[i] = restoreBalance
		}
	}
}

// aboveShare reports whether receiver n has to shed partitions for balance alone.
func (s *state) aboveShare(n int32) bool {
	return !s.lim.ByBytes && s.shares.low[n] == none && s.start.count[n] > s.shares.keep[n]
}

// noteSeparableLater records the pairs that the best chain could separate once cooldowns have expired.
func (x *separator) noteSeparableLater() {
	first := x.best[0]
	for _, p := range x.peersOf(first.partition, nil) {
		if p.node == first.from && x.bestScore.sharing < -sharedNodeCost/2 {
			x.separation.separable = append(x.separation.separable, p.follower)
		}
	}
}

// explainSeparation marks the planned moves that separate a follower from its parent. It also lists, for
// Result.Separable, the followers that share their parent's node now and no longer will.
func (s *state) explainSeparation() {
	var peers []peer
	for i := range s.pairedPartitions() {
		owner, final := s.owner[i], s.finalNode(i)
		if final == owner {
			continue
		}
		peers = s.peersOf(i, peers)
		for _, p := range peers {
			if p.owner == owner && p.node != final {
				s.separation.separable = append(s.separation.separable, p.follower)
			}
		}
		switch gain := s.sharingCost(peers, owner) - s.sharingCost(peers, final); {
		case s.kinds[i] != home:
		case gain > sharedNodeCost/2:
			s.separation.purposes[i] = leaveSharedNode
		case gain > 0:
			s.separation.purposes[i] = leaveSharedZone
		}
	}
	s.separation.separable = sortedSet(s.separation.separable)
}
