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
	// settled partitions have moved since the pool last changed. They count at their owner, and only relief and
	// follower separation may choose them.
	settled
	// home partitions count at their owner and may be chosen for balancing.
	home
	// leaving partitions are on a draining or excluded node and must go.
	leaving
	// anchored partitions count at their owner and are exempt from balancing.
	anchored
	// restrained partitions should leave their owner, but a pin or disabled balancing forbids it. They are not counted.
	restrained
	// relieving partitions are planned to leave a full disk. While the rest of the plan is computed, they are inFlight.
	relieving
	// returning partitions are planned to move to their Partition.Home, and are inFlight or fixed in the same way.
	returning
)

// indexNodes builds the topology and initializes the per-node totals.
func (s *state) indexNodes() {
	n := len(s.nodes)
	s.isReceiver, s.kindAt = zeroed(s.isReceiver, n), zeroed(s.kindAt, n)
	s.zone, s.weight = zeroed(s.zone, n), zeroed(s.weight, n)
	s.homes, s.anchors = zeroed(s.homes, n), zeroed(s.anchors, n)
	s.count, s.free, s.load = zeroed(s.count, n), zeroed(s.free, n), zeroed(s.load, n)
	s.margin, s.avoided = zeroed(s.margin, n), zeroed(s.avoided, n)
	zones := make([]string, 0, n)
	anySettled := false
	for i := range s.nodes {
		nd := &s.nodes[i]
		zones = append(zones, nd.Zone)
		anySettled = anySettled || nd.Alive && !nd.Draining && !nd.Maintenance && !nd.Unreachable &&
			!nd.Lacking && !nd.Excluded && !nd.Settling && !nd.Silent && !nd.Crashing
		s.free[i] = s.freeSpace(i, s.lim.highDiskPercent())
		s.margin[i] = signed(s.lim.margin(s.poolDisk(nd).Total))
		s.weight[i] = int64(min(max(nd.Weight, 1), MaxWeight))
	}
	slices.Sort(zones)
	zones = slices.Compact(zones)
	s.zoneNames, s.multiZone = zones, false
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
		case !nd.Settling && !nd.Silent && !nd.Crashing || !anySettled:
			s.kindAt[i], s.isReceiver[i] = home, true
			s.receivers = append(s.receivers, int32(i))
			s.multiZone = s.multiZone || s.zone[i] != s.zone[s.receivers[0]]
			s.totalWeight += s.weight[i]
			s.minWeight, s.maxWeight = min(s.minWeight, s.weight[i]), max(s.maxWeight, s.weight[i])
		}
	}
	if s.lim.ByBytes && s.maxWeight == 1 {
		s.weighByCapacity()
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
					case s.marks[i]&arrived != 0:
						k = settled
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

// reassign classifies and counts stable partition i like a partition that is moving to node to.
func (s *state) reassign(i, to int32) {
	t, from, size := &s.topics[s.topicOf(i)], s.owner[i], s.size(i)
	count := func(n, by int32) {
		s.total += int(by)
		t.counted += by
		if n != none {
			s.count[n] += by
			s.load[n] = saturatingAdd(s.load[n], int64(by)*size)
		}
	}
	switch s.kinds[i] {
	case fixed, restrained:
	case leaving:
		s.leaving--
		t.leaving--
		count(none, -1)
	case home:
		s.homes[from]--
		count(from, -1)
	case anchored:
		s.anchors[from]--
		count(from, -1)
	default:
		count(from, -1)
	}
	s.kinds[i], s.pos[i], s.free[to] = fixed, to, take(s.free[to], size)
	if s.isReceiver[to] {
		count(to, 1)
		if s.kinds[i] = inFlight; s.marks[i]&immobile != 0 {
			s.anchors[to]++
		}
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
	case s.marks[i]&manual != 0:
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
		if !s.nodes[target].Draining && !s.nodes[target].Excluded || !ownerAlive || s.marks[i]&manual != 0 {
			// If the owner is dead, keep the move even if the target is draining: the target promotes its copy, and a
			// later plan moves it off.
			if s.isReceiver[target] {
				return inFlight, target
			}
			return fixed, target
		}
	}
	if ownerAlive && s.awaitsDeadTarget(i) {
		return fixed, target
	}
	s.unsettled[i] = ownerAlive && s.marks[i]&manual == 0
	return k, o
}

// awaitsDeadTarget reports whether the move of partition i continues although its target is dead.
func (f *facts) awaitsDeadTarget(i int32) bool {
	target := &f.nodes[f.target[i]]
	return f.marks[i]&awaitsTarget != 0 && int(f.target[i]) < f.members && !target.Alive && !target.Draining &&
		!target.Excluded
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
