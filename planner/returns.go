package planner

import (
	"fmt"
	"maps"
	"slices"
)

// A return has a given destination, so it is planned before everything else in its pool and then counts like a move in
// flight. The other nodes therefore see the shares that they had before the evacuation.

// plannedReturn is a return in one board's indices.
type plannedReturn struct{ partition, to int32 }

// setHome records the home of partition i, before the board records the rest of p.
func (b *Board) setHome(i int32, p *Partition) {
	old := b.homeOf[p.ID]
	if old == "" && p.Home == "" {
		return
	}
	if delete(b.homeOf, p.ID); p.Home != "" {
		b.homeOf[p.ID] = p.Home
		b.intern(p.Home) // so that Stores adds the node even if it is not eligible
	}
	away := func(home NodeID) bool { return home != "" && home != p.Owner }
	changed := old != p.Home && (away(old) || away(p.Home))
	moveEnded := p.Target == "" && b.target[i] != none
	if changed || moveEnded && away(p.Home) && b.takesBack(b.byID[p.Home]) {
		b.invalidate()
	}
}

// takesBack reports whether the maintenance of node n has ended.
func (f *facts) takesBack(n int32) bool { return !f.nodes[n].Draining && !f.nodes[n].Maintenance }

// planReturns plans the moves of evacuated partitions back to their home nodes, and lists the partitions that cannot
// return. lacksSpace is set if more free space would change the result.
func (s *state) planReturns() (planned []plannedReturn, blocked []Blocked, lacksSpace bool) {
	for _, p := range slices.SortedFunc(maps.Keys(s.homeOf), PartitionID.Compare) {
		i := s.at(s.findTopic(p.Topic), p.Index)
		to, known := s.byID[s.homeOf[p]]
		busy := s.target[i] != none || s.kinds[i] == inFlight || s.marks[i]&manual != 0
		if !known || busy || to == s.owner[i] || !s.takesBack(to) {
			continue
		}
		why := s.whyNotReturn(i, to)
		if space := s.spaceForReturn(i, to); why == "" && s.size(i) > space {
			lacksSpace = true
			why = fmt.Sprintf("%s: it needs %s, and %s has %s", BlockedNoSpace, formatBytes(s.bytes[i]), s.name(to),
				formatBytes(Bytes(max(space, 0))))
		}
		switch {
		case why == "":
			s.reassign(i, to)
			planned = append(planned, plannedReturn{i, to})
		case s.kinds[i] != leaving && s.kinds[i] != restrained: // those go elsewhere, or are blocked by their drain
			blocked = append(blocked, Blocked{
				Partition: p, Owner: s.name(s.owner[i]), Bytes: s.bytes[i], Cause: CauseCannotReturn,
				Reason: fmt.Sprintf("it cannot return to %s: %s", s.name(to), why),
			})
		}
	}
	return planned, blocked, lacksSpace
}

// spaceForReturn returns the free space on node to for the return of partition i. The node's old copies count as free,
// because the move can wait for their deletion.
func (s *state) spaceForReturn(i, to int32) int64 {
	if s.pool.store != "" || s.free[to] == unlimited {
		return unlimited // a service may return to any of the node's disks, so its move checks the space
	}
	disk := s.poolDisk(&s.nodes[to])
	space := saturatingAdd(s.free[to], signed(disk.Releasing))
	if s.marks[i]&immobile != 0 { // relief will not move it away again, so it may pass the high mark
		space = saturatingAdd(space, signed(disk.Total-percentOf(disk.Total, s.lim.highDiskPercent())))
	}
	return space
}

// whyNotReturn explains why the state of its nodes keeps partition i from moving to node to, or returns "". A node that
// is settling takes its partitions back, because an operator has ended its maintenance.
func (s *state) whyNotReturn(i, to int32) string {
	owner, home := &s.nodes[s.owner[i]], &s.nodes[to]
	switch {
	case !owner.Alive:
		return "its owner " + string(owner.ID) + " is dead"
	case owner.Maintenance:
		return "its owner " + string(owner.ID) + " is in maintenance"
	case !home.Alive:
		return "that node is dead"
	case home.Lacking:
		return "that node lacks its store, or has another version of it"
	case home.Excluded:
		return "that node does not satisfy " + string(s.pool.require)
	case home.Unreachable, home.Silent, home.Crashing:
		return "that node " + whyInactive(*home)
	}
	return ""
}
