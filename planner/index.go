package planner

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// kind classifies a partition by what the planner may do with it.
type kind uint8

const (
	// fixed partitions stay in place and are not counted, for example because their owner is dead or settling.
	fixed kind = iota
	// inFlight partitions are moving. They count at their target and cannot be chosen for another move.
	inFlight
	// resting partitions are in their cooldown. They count at their owner and cannot be chosen.
	resting
	// home partitions count at their owner and may be chosen for balancing.
	home
	// leaving partitions are on a draining or excluded node and must go.
	leaving
	// anchored partitions count at their owner and are exempt from balancing.
	anchored
	// restrained partitions should leave their owner, but a pin or disabled balancing forbids it. They are not counted.
	restrained
)

// state is the facts and the plan being made of them.
type state struct {
	*facts
	lim Limits

	// By node.
	isReceiver []bool
	kindAt     []kind // of a partition that is here and in no move
	zone       []int32
	weight     []int64
	count      []int32 // movable partitions counted here, planned moves included
	homes      []int32 // partitions here that may be picked, before planning
	free       []int64 // bytes that may still come; may be negative
	load       []int64 // bytes counted here, planned moves included
	low        []int32 // share without a ceil slot; none for a node that sheds or is no receiver
	mayRoundUp []bool  // the share may have a ceil slot beyond low
	limit      []int32 // upper bound of the share, by room
	excess     []int32 // partitions still to shed
	keep       []int32 // share of a node that sheds, for the reason
	floor      []int32 // share without a ceil slot, also for a node that sheds
	anchors    []int32 // partitions counted here that balancing can never move
	start      counts  // cnt, room and load before planning

	// By partition.
	kinds []kind
	pos   []int32 // where the partition is or will be; none while a leaving one is not placed
	dest  []int32 // planned destination, or none
	// unsettled marks partitions whose target died or drains: they are retargeted or cancelled.
	unsettled []bool
	smallest  int64 // size of the smallest partition that must go, or may be picked now or when it has cooled down
	// stranded says that a partition may be where it can't stay and can't leave.
	stranded bool
	// spaceLimited says that room kept something from a place.
	spaceLimited bool

	receivers   []int32 // receivers
	totalWeight int64   // weight of all receivers
	// Of one receiver, at least and at most.
	minWeight, maxWeight int64

	total          int // movable partitions
	ceilSlots      int // ceil slots not taken yet
	leaving        int // leaving partitions not placed yet
	surplus        int // partitions still to shed from nodes above their share
	unsettledHomes int // unsettled home partitions
	paired         int // partitions that were found beside a related one; the first sweep for them looks at all

	// Of the topic being worked on: its partitions by node and by zone.
	byNode []int32
	byZone []int32

	open   []int32 // receivers that may accept, loosely: accepts decides
	cursor int
	// tooLarge is the smallest size that no open receiver has room for.
	tooLarge int64
	related  []int32 // scratch: related partitions of the one being placed
	budget   int     // steps left for repair

	// When bytes are balanced: what all receivers weigh in KiB, leaving partitions included, and whether some is still
	// far from its share.
	totalMass int64
	uneven    bool

	zoneNames []string // sorted; indexed by zone
	multiZone bool     // the receivers span more than one zone

	// Results of follower separation.
	purposes    map[int32]purpose
	separable   []PartitionID
	unseparated bool // some pair still shares a node or zone

	// Only used when a new topic is placed.
	parents    []peer  // of the follower partition being placed
	otherPools []int64 // by node: partitions of other pools

	explain bool // list what the limits hold back, and why
}

type counts struct {
	count []int32
	free  []int64
	load  []int64
}

func newState(f *facts, lim Limits) *state {
	s := &state{}
	s.reset(f, lim)
	return s
}

// reset starts a new plan for f, reusing the arrays of the previous plan.
func (s *state) reset(f *facts, lim Limits) {
	f.link()
	s.facts, s.lim, s.tooLarge, s.cursor, s.spaceLimited = f, lim, unlimited, 0, false
	s.purposes, s.separable, s.unseparated = nil, nil, false
	s.indexNodes()
	s.indexPartitions()
	s.start = counts{slices.Clone(s.count), slices.Clone(s.free), slices.Clone(s.load)}
}

// resized returns a slice of length n with arbitrary contents, reusing old if it is large enough.
func resized[T any](old []T, n int) []T {
	if cap(old) < n {
		return make([]T, n, n+n/8)
	}
	return old[:n]
}

// zeroed is like resized, but clears the slice.
func zeroed[T any](old []T, n int) []T {
	old = resized(old, n)
	clear(old)
	return old
}

func (s *state) indexNodes() {
	n := len(s.nodes)
	s.isReceiver, s.kindAt, s.mayRoundUp = zeroed(s.isReceiver, n), zeroed(s.kindAt, n), zeroed(s.mayRoundUp, n)
	s.zone, s.weight = zeroed(s.zone, n), zeroed(s.weight, n)
	s.count, s.homes, s.low, s.limit = zeroed(s.count, n), zeroed(s.homes, n), zeroed(s.low, n), zeroed(s.limit, n)
	s.excess, s.keep, s.byNode = zeroed(s.excess, n), zeroed(s.keep, n), zeroed(s.byNode, n)
	s.free, s.load = zeroed(s.free, n), zeroed(s.load, n)
	s.floor, s.anchors = zeroed(s.floor, n), zeroed(s.anchors, n)
	zones := make([]string, 0, n)
	settled := false
	for i := range s.nodes {
		nd := &s.nodes[i]
		zones = append(zones, nd.Zone)
		settled = settled || nd.Alive && !nd.Draining && !nd.Maintenance && !nd.Unreachable &&
			!nd.Lacking && !nd.Excluded && !nd.Settling && !nd.Silent
		s.free[i] = s.facts.freeSpace(i, s.lim.HighDiskPercent)
		s.weight[i] = int64(min(max(nd.Weight, 1), MaxWeight))
	}
	slices.Sort(zones)
	zones = slices.Compact(zones)
	s.zoneNames, s.multiZone = zones, false
	s.byZone = zeroed(s.byZone, len(zones))
	s.receivers, s.totalWeight, s.minWeight, s.maxWeight = s.receivers[:0], 0, MaxWeight, 1
	for i := range s.nodes {
		nd := &s.nodes[i]
		z, _ := slices.BinarySearch(zones, nd.Zone)
		s.zone[i] = int32(z)
		switch {
		case !nd.Alive, nd.Maintenance:
		case nd.Draining:
			s.kindAt[i] = leaving
		case nd.Unreachable, nd.Lacking:
		case nd.Excluded:
			s.kindAt[i] = leaving
		case !nd.Settling && !nd.Silent || !settled:
			s.kindAt[i], s.isReceiver[i] = home, true
			s.receivers = append(s.receivers, int32(i))
			s.multiZone = s.multiZone || s.zone[i] != s.zone[s.receivers[0]]
			s.totalWeight += s.weight[i]
			s.minWeight, s.maxWeight = min(s.minWeight, s.weight[i]), max(s.maxWeight, s.weight[i])
		}
	}
}

// indexPartitions classifies and counts all partitions. It uses a single pass because there may be millions.
func (s *state) indexPartitions() {
	n := len(s.owner)
	s.pos, s.dest, s.kinds = resized(s.pos, n), resized(s.dest, n), resized(s.kinds, n) // every element is set below
	s.unsettled = zeroed(s.unsettled, n)
	s.total, s.leaving, s.unsettledHomes, s.smallest, s.stranded = 0, 0, 0, unlimited, s.hasStrandedNodes()
	for ti := range s.topics {
		t := &s.topics[ti]
		t.counted, t.leaving = 0, 0
		for i := t.begin; i < t.end; i++ {
			at := s.owner[i]
			k := s.kindAt[at]
			s.dest[i] = none
			if s.target[i] != none {
				k, at = s.classifyMoving(i, k)
			}
			if s.marks[i]&immobile != 0 {
				k = s.restrict(i, k, at)
			}
			switch k {
			case fixed, restrained:
			case leaving:
				at = none
				t.leaving++
				t.counted++
				s.smallest = min(s.smallest, s.size(i))
			default:
				if k == home {
					s.smallest = min(s.smallest, s.size(i))
					switch {
					case s.marks[i]&cooling != 0:
						k = resting
					case s.unsettled[i]:
						s.unsettledHomes++
						fallthrough
					default:
						s.homes[at]++
					}
				}
				s.count[at]++
				s.load[at] = saturatingAdd(s.load[at], s.size(i))
				t.counted++
			}
			s.kinds[i], s.pos[i] = k, at
		}
		s.leaving += int(t.leaving)
		s.total += int(t.counted)
	}
}

// restrict returns the kind of immobile partition i, which would otherwise be of kind k on node n.
func (s *state) restrict(i int32, k kind, n int32) kind {
	switch node := &s.nodes[n]; {
	case k == inFlight:
		s.anchors[n]++
	case k == home:
		s.anchors[n]++
		return anchored
	case k != leaving:
	case s.marks[i]&held != 0:
		return fixed
	case !node.Draining || s.marks[i]&pinned != 0 && !node.OverridePins:
		s.stranded = true
		return restrained
	}
	return k
}

// hasStrandedNodes reports whether a dead node is draining or is no longer a member. Its partitions should leave but
// cannot.
func (s *state) hasStrandedNodes() bool {
	for i := range s.nodes {
		if nd := &s.nodes[i]; !nd.Alive && (nd.Draining || i >= s.members) {
			return true
		}
	}
	return false
}

// classifyMoving returns the kind of moving partition i and the node at which it counts, and reserves space on its
// target. k is the kind that the partition would have on its owner.
func (s *state) classifyMoving(i int32, k kind) (kind, int32) {
	o, target := s.owner[i], s.target[i]
	ownerAlive := s.nodes[o].Alive
	if !ownerAlive {
		s.stranded = true
	}
	if s.nodes[target].Alive {
		if more := s.remainingBytes(i); s.free[target] != unlimited && more > 0 {
			s.free[target] = saturatingSub(s.free[target], more)
		}
		if !s.nodes[target].Draining && !s.nodes[target].Excluded || !ownerAlive || s.marks[i]&held != 0 {
			// If the owner is dead, keep the move even if the target is draining: the target promotes its copy, and a
			// later plan moves it off.
			if s.isReceiver[target] {
				return inFlight, target
			}
			return fixed, target
		}
	}
	s.unsettled[i] = ownerAlive && s.marks[i]&held == 0
	return k, o
}

// remainingBytes returns how many bytes of partition i have yet to be written to its target.
func (f *facts) remainingBytes(i int32) int64 {
	size := f.bytes[i]
	if len(f.staged) > 0 && size > 0 {
		if staged := f.staged[f.id(i)]; staged > 0 {
			return signed(size - min(staged, size))
		}
	}
	return signed(size)
}

// name returns the id of a node; empty for none.
func (f *facts) name(n int32) cluster.NodeID {
	if n == none {
		return ""
	}
	return f.nodes[n].ID
}
