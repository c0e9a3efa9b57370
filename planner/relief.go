package planner

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Disk relief runs before the pools are planned, because all pools share the disks. It is recomputed for every plan
// from the latest measurements. Each pool then treats its relief moves as if they were in flight.

const (
	// reliefBudget bounds the partitions and destinations examined for the relief moves of one plan. Later plans
	// continue once those moves have started. One disk may use diskBudget, so that it does not delay the others.
	reliefBudget = 4_000_000
	diskBudget   = reliefBudget / 4
	// movesPerDisk prices a move at 1/movesPerDisk of the disk's size: relief makes an additional move only if that
	// saves more bytes.
	movesPerDisk = 100
	// maxReplaced is how many stuck moves off a disk are replaced by other moves. Without a bound, a fault that blocks
	// every move would give all partitions a target, and empty the disk once it is fixed.
	maxReplaced = 2
)

// Relief describes a disk that is above Limits.HighDiskPercent, or is still shedding partitions because it was.
type Relief struct {
	Node cluster.NodeID
	// Path is that of the [Disk].
	Path        string
	Total, Used cluster.Bytes
	// Freeing is the part of Used that moves in flight and pending deletions will free.
	Freeing cluster.Bytes
	// Stuck counts the moves off the disk that make no progress.
	Stuck int
	// Moves and Bytes count the planned moves off the disk, including those that wait.
	Moves int
	Bytes cluster.Bytes
	// Excess counts the bytes left above the low mark, and Cause is the reason. Cause is empty if Excess is zero, or if
	// a later plan continues.
	Excess cluster.Bytes
	Cause  Cause
	// Smallest is the smallest partition that other nodes lack the space for, if Cause is CauseNoSpace.
	Smallest      PartitionID
	SmallestBytes cluster.Bytes
	// Manual is a move that would help, but that only an operator can start: the plan is paused, or Cause is
	// CausePinned, CauseBalanceOff or CauseNodeExempt. Otherwise it is nil.
	Manual *Move
	// Started is set once relief moves may have started. See View.Relief.
	Started bool
}

// Percent returns the disk's usage, rounded to the nearest integer.
func (r Relief) Percent() int { return int(fraction(signed(r.Used), r.Total, 200)+1) / 2 }

// DiskName names the disk in a sentence, such as "node-1's disk".
func (r Relief) DiskName() string {
	if r.Path == "" {
		return string(r.Node) + "'s disk"
	}
	return string(r.Node) + "'s disk at " + r.Path
}

// reliefMove is a planned relief move in one board's indices.
type reliefMove struct {
	partition, to int32
	reason        string
}

// diskKey identifies a disk by its node and number.
type diskKey struct {
	node cluster.NodeID
	disk int
}

// fullDisk is the state of one disk's relief.
type fullDisk struct {
	Relief
	key    diskKey
	high   bool // it is above the high mark
	exempt bool // its node has NoRelief
	// excess is how many bytes are above the low mark once the moves in flight and the planned ones have ended.
	excess int64
	stuck  []int64 // sizes of the stuck moves off the disk
	// movable are the partitions that relief may move, and restricted those that only an operator may.
	movable, restricted []candidate
	// leaving are the partitions that a constraint moves anyway.
	leaving []candidate
}

// candidate is a partition on a full disk.
type candidate struct {
	pool      *reliefPool
	partition int32
	size      int64
}

func (c candidate) has(m partitionFlags) bool { return c.pool.board.marks[c.partition]&m != 0 }

// reliefPool is one pool's part of the relief.
type reliefPool struct {
	board *Board
	moves []reliefMove
	// The remaining fields are set by open, which only pools with a candidate need.
	*state
	destinations []destination
	// troubled marks the targets of stuck moves.
	troubled map[int32]bool
	// largest is the most space on any destination of the disk being relieved.
	largest int64
}

// destination is a receiver with space below the low mark. Pools that share the disk share the counter.
type destination struct {
	node  int32
	disk  Disk
	space *int64
}

// reliever is the state of one call of relieve.
type reliever struct {
	lim      Limits
	inFlight usage
	space    map[diskKey]*int64
	budget   int
	// fitting and rested are buffers of choose.
	fitting, rested []candidate
}

// reliefState holds the relief state that a Board or a Stores keeps between plans.
type reliefState struct {
	last []Relief
	// calm is set if no disk was above the mark calmAt, and no node has changed since. It saves a pass over the nodes.
	calm   bool
	calmAt int
}

// plan plans the relief of the nodes' disks, gives each board its moves, and returns Result.Relief.
func (rs *reliefState) plan(nodes []Node, boards []*Board, lim Limits) []Relief {
	if rs.calm && rs.calmAt == lim.HighDiskPercent {
		return nil
	}
	disks := fullDisks(nodes, lim, rs.last)
	*rs = reliefState{last: relieve(disks, boards, lim), calm: len(disks) == 0, calmAt: lim.HighDiskPercent}
	return slices.Clone(rs.last)
}

// relieve plans the relief of the given disks.
func relieve(disks []*fullDisk, boards []*Board, lim Limits) (out []Relief) {
	if len(disks) == 0 {
		for _, b := range boards {
			b.setRelief(nil)
		}
		return nil
	}
	r := reliever{lim: lim, inFlight: inFlightOn(boards), space: map[diskKey]*int64{}, budget: reliefBudget}
	byKey := make(map[diskKey]*fullDisk, len(disks))
	for _, d := range disks {
		byKey[d.key] = d
		d.excess = saturatingAdd(d.excess, r.inFlight.incoming(d.key.node, d.key.disk))
	}
	pools := make([]reliefPool, len(boards))
	for k, b := range boards {
		pools[k].board = b
		pools[k].collect(disks, byKey, lim.Paused)
	}
	// The fullest disks get the free space first.
	byUrgency := slices.Clone(disks)
	slices.SortStableFunc(byUrgency, func(a, b *fullDisk) int { return cmp.Compare(b.Percent(), a.Percent()) })
	for _, d := range byUrgency {
		r.shed(d)
	}
	for _, d := range disks {
		r.explain(d)
		d.Started = d.Started || d.Moves > 0 && !lim.Paused
		if d.Moves > 0 || d.high {
			out = append(out, d.Relief)
		}
	}
	for _, p := range pools {
		slices.SortFunc(p.moves, func(a, b reliefMove) int { return cmp.Compare(a.partition, b.partition) })
		p.board.setRelief(p.moves)
	}
	return out
}

// fullDisks lists the disks that need relief, by node. Nodes that are draining or cannot hand off partitions have none.
func fullDisks(nodes []Node, lim Limits, previous []Relief) (out []*fullDisk) {
	started := map[cluster.NodeID][]string{}
	for _, r := range previous {
		if r.Started {
			started[r.Node] = append(started[r.Node], r.Path)
		}
	}
	high, low := lim.highDiskPercent(), lim.LowDiskPercent()
	for i := range nodes {
		n := &nodes[i]
		for k := range n.diskCount() {
			d := n.disk(k)
			if !d.above(low) || d.Unused || !n.Alive || n.Draining || n.Maintenance || n.Unreachable || n.Silent {
				continue
			}
			continues := slices.Contains(started[n.ID], d.Path)
			if !continues && !d.above(high) {
				continue
			}
			releasing := min(d.Releasing, d.used())
			out = append(out, &fullDisk{
				Relief: Relief{
					Node: n.ID, Path: d.Path, Total: d.Total, Used: d.used(), Freeing: releasing, Started: continues,
				},
				key: diskKey{n.ID, k}, high: d.above(high), exempt: n.NoRelief,
				excess: signed(d.used()-releasing) - signed(percentOf(d.Total, low)),
			})
		}
	}
	return out
}

// collect assigns the pool's partitions to the full disks that hold them.
func (p *reliefPool) collect(disks []*fullDisk, byKey map[diskKey]*fullDisk, paused bool) {
	b := p.board
	full := make([]bool, len(b.nodes))
	for _, d := range disks {
		if n, ok := b.byID[d.Node]; ok {
			full[n] = true
		}
	}
	for k, owner := range b.owner {
		if !full[owner] {
			continue
		}
		i, node := int32(k), &b.nodes[owner]
		d, c := byKey[diskKey{node.ID, b.diskHolding(owner, i)}], candidate{p, i, b.size(i)}
		switch {
		case d == nil || c.size == 0:
		case b.holdsSlot(i):
			d.countFreed(c.size)
		case b.target[i] != none && !b.nodes[b.target[i]].Alive && !b.awaitsDeadTarget(i) && !paused &&
			!c.has(manual) && !node.Excluded:
			// This plan cancels or redirects the move, and the next one can choose the partition again. Replacing it
			// now would move a less suitable partition, or both.
			d.countFreed(c.size)
		case b.target[i] != none:
			d.stuck = append(d.stuck, c.size)
		case c.has(manual) || node.Lacking:
		case node.Excluded && !c.has(immobile):
			d.leaving = append(d.leaving, c)
		case c.has(immobile) || d.exempt:
			d.restricted = append(d.restricted, c)
		default:
			d.movable = append(d.movable, c)
		}
	}
}

func (d *fullDisk) countFreed(size int64) {
	d.excess = saturatingSub(d.excess, size)
	d.Freeing += min(cluster.Bytes(size), d.Used-d.Freeing)
}

// countLeaving counts the partitions that a constraint moves off d as freed, if they fit somewhere. The pool plans
// their moves. If they do not all fit, a later plan finds the space taken and sheds others.
func (r *reliever) countLeaving(d *fullDisk) {
	var measured *reliefPool
	d.leaving = slices.DeleteFunc(d.leaving, func(c candidate) bool {
		if c.pool != measured {
			measured = c.pool
			r.open(c.pool)
			c.pool.measure(c.pool.owner[c.partition])
		}
		if c.size > c.pool.largest {
			return false
		}
		if d.countFreed(c.size); d.Manual == nil && r.lim.Paused {
			d.Manual = d.suggest(c)
		}
		return true
	})
}

// suggest returns the move of c for an operator to start.
func (d *fullDisk) suggest(c candidate) *Move {
	return c.move(c.pool.bestDestination(c).node, cluster.ReliefPrefix+d.DiskName()+" is too full")
}

// shed plans moves off d until it is at the low mark or no partition fits anywhere.
func (r *reliever) shed(d *fullDisk) {
	slices.Sort(d.stuck)
	d.Stuck = len(d.stuck)
	for _, size := range d.stuck[:max(0, len(d.stuck)-maxReplaced)] {
		d.countFreed(size)
	}
	if r.countLeaving(d); d.excess <= 0 {
		return
	}
	sortBySize(d.movable)
	reason := cluster.ReliefPrefix + fmt.Sprintf("%s is %d %% full (high_disk_percent=%d)",
		d.DiskName(), d.Percent(), r.lim.HighDiskPercent)
	if !d.high {
		reason = cluster.ReliefPrefix + fmt.Sprintf("%s exceeded high_disk_percent=%d and is still above %d %%",
			d.DiskName(), r.lim.HighDiskPercent, r.lim.LowDiskPercent())
	}
	for stop := max(0, r.budget-diskBudget); d.excess > 0 && r.budget > stop; {
		c, ok := r.choose(d, d.movable)
		if !ok {
			return
		}
		to := c.pool.bestDestination(c)
		r.budget -= len(d.movable) + len(c.pool.destinations)
		d.movable = slices.DeleteFunc(d.movable, func(other candidate) bool { return other == c })
		if d.Moves == 0 && r.lim.Paused {
			d.Manual = c.move(to.node, reason)
		}
		d.excess -= c.size
		d.Moves++
		d.Bytes += cluster.Bytes(c.size)
		*to.space = take(*to.space, c.size)
		c.pool.reassign(c.partition, to.node)
		c.pool.moves = append(c.pool.moves, reliefMove{c.partition, to.node, reason})
	}
}

func sortBySize(list []candidate) {
	slices.SortStableFunc(list, func(a, b candidate) int { return cmp.Compare(a.size, b.size) })
}

func (c candidate) move(to int32, reason string) *Move {
	b, i := c.pool.board, c.partition
	return &Move{
		Partition: b.id(i), From: b.name(b.owner[i]), To: b.name(to), Epoch: b.epoch[i], Bytes: b.bytes[i],
		Reason: reason, Relief: true,
	}
}

// choose returns the next partition to move off d, among those of list that fit on some node. list is sorted by size.
// Partitions in their cooldown are considered only if the others do not suffice.
func (r *reliever) choose(d *fullDisk, list []candidate) (candidate, bool) {
	measured := map[*reliefPool]bool{}
	fitting, rested, restedBytes := r.fitting[:0], r.rested[:0], int64(0)
	for k, c := range list {
		if (k == 0 || c.pool != list[k-1].pool) && !measured[c.pool] {
			measured[c.pool] = true
			r.open(c.pool)
			c.pool.measure(c.pool.owner[c.partition])
		}
		if c.size > c.pool.largest {
			continue
		}
		if fitting = append(fitting, c); !c.has(cooling) {
			rested, restedBytes = append(rested, c), saturatingAdd(restedBytes, c.size)
		}
	}
	if r.fitting, r.rested = fitting, rested; restedBytes >= d.excess {
		fitting = rested
	}
	if len(fitting) == 0 {
		return candidate{}, false
	}
	return fitting[cheapestStart(fitting, d.excess, signed(d.Total/movesPerDisk))], true
}

// cheapestStart returns the index of the first partition of a cheap set that adds up to need bytes, where each move
// costs its size plus overhead. That is the smallest partition that suffices, unless a descending sequence of smaller
// ones costs less. list is sorted by size and not empty.
func cheapestStart(list []candidate, need, overhead int64) int {
	sufficient := func(end int, need int64) int {
		return sort.Search(end, func(k int) bool { return list[k].size >= need })
	}
	single := sufficient(len(list), need)
	if single == len(list) {
		return single - 1
	}
	// Take the largest partition that does not suffice, and try to finish with one more; repeat.
	for end, cost := single, int64(0); end > 0 && cost < list[single].size; {
		end--
		need -= list[end].size
		cost = saturatingAdd(cost, saturatingAdd(list[end].size, overhead))
		last := sufficient(end, need)
		if last < end && saturatingAdd(cost, list[last].size) < list[single].size {
			return single - 1
		}
		end = last
	}
	return single
}

// open prepares a pool for choosing destinations.
func (r *reliever) open(p *reliefPool) {
	if p.state != nil {
		return
	}
	p.state, p.troubled = newState(&p.board.facts, r.lim), map[int32]bool{}
	for _, n := range p.receivers {
		node := &p.nodes[n]
		key, disk := diskKey{node.ID, node.storeDisk(p.pool.store)}, p.poolDisk(node)
		if r.space[key] == nil {
			space := take(disk.spaceBelow(r.lim.LowDiskPercent()), r.inFlight.incoming(key.node, key.disk))
			r.space[key] = &space
		}
		if *r.space[key] > 0 {
			p.destinations = append(p.destinations, destination{n, disk, r.space[key]})
		}
	}
	for _, i := range p.moving {
		if p.target[i] != none && p.marks[i]&stuck != 0 {
			p.troubled[p.target[i]] = true
		}
	}
}

// measure sets p.largest to the most space available on any destination other than node from.
func (p *reliefPool) measure(from int32) {
	p.largest = 0
	for _, d := range p.destinations {
		if d.node != from {
			p.largest = max(p.largest, *d.space)
		}
	}
}

// rank orders the destinations of a relief move. Lower is better; fields are in order of importance.
type rank struct {
	// unhealthy counts a failed link, a slow disk and stuck moves to the node.
	unhealthy int
	// sharing and surplus would make follower separation and balancing respond with moves of their own.
	sharing int
	surplus int64
	// space is the negated fraction of the disk that remains available. An emptier disk needs relief later.
	space int64
}

func (a rank) less(b rank) bool {
	return cmp.Or(cmp.Compare(a.unhealthy, b.unhealthy), cmp.Compare(a.sharing, b.sharing),
		cmp.Compare(a.surplus, b.surplus), cmp.Compare(a.space, b.space)) < 0
}

// bestDestination returns where c should go. It must fit on some destination.
func (p *reliefPool) bestDestination(c candidate) (best destination) {
	var bestRank rank
	peers := p.peersOf(c.partition, nil)
	for _, d := range p.destinations {
		n := d.node
		if n == p.owner[c.partition] || *d.space < c.size {
			continue
		}
		r := rank{sharing: p.sharingCost(peers, n)}
		if d.disk.Slow {
			r.unhealthy += 2
		}
		if p.linkFailed(p.owner[c.partition], n) {
			r.unhealthy += 4
		}
		if p.troubled[n] {
			r.unhealthy++
		}
		if p.lim.ByBytes {
			r.surplus = mulDiv(p.nodeMass(n)+p.mass(c.partition), p.minWeight, p.weight[n])
		} else {
			share := (int64(p.total)*p.weight[n] + p.totalWeight - 1) / p.totalWeight
			r.surplus = max(0, int64(p.count[n])+1-share)
		}
		if d.disk.Total > 0 {
			r.space = -fraction(*d.space-c.size, d.disk.Total, perMillion)
		}
		if best.space == nil || r.less(bestRank) {
			best, bestRank = d, r
		}
	}
	return best
}

// setRelief replaces the board's relief moves. The cached plan stays valid if they are the ones that it still expects.
func (b *Board) setRelief(moves []reliefMove) {
	if m := &b.cache; m.valid {
		waiting := slices.DeleteFunc(m.relief, func(r reliefMove) bool { return m.kinds[r.partition] != relieving })
		m.valid = slices.EqualFunc(waiting, moves, func(a, b reliefMove) bool {
			return a.partition == b.partition && a.to == b.to
		})
	}
	b.cache.relief = moves
}
