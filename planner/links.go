package planner

import "strings"

// Failed links are rare and temporary, so the placement ignores them, and one last pass corrects the moves that would
// use such a link.

// linkFailed reports whether moves from one node to another have recently made no progress.
func (f *facts) linkFailed(from, to int32) bool {
	for id := range strings.FieldsSeq(f.nodes[from].FailedTargets) {
		if NodeID(id) == f.nodes[to].ID {
			return true
		}
	}
	return false
}

// avoidFailedLinks takes the planned moves off failed links. A partition that must leave goes to another receiver if
// there is one. Any other partition stays with its owner.
func (s *state) avoidFailedLinks() {
	brokeChain := false
	for k, to := range s.dest {
		i := int32(k)
		switch {
		case to == none || s.nodes[s.owner[i]].FailedTargets == "" || !s.linkFailed(s.owner[i], to):
		case s.kinds[i] != leaving:
			brokeChain = brokeChain || s.separation.purposes[i] != 0
			s.changeDestination(i, s.owner[i])
		default:
			if other := s.detour(i); other != none {
				s.changeDestination(i, other)
			}
		}
	}
	// The rest of a separation's chain would unbalance the nodes, and the next plan would undo those moves.
	for i := int32(0); brokeChain && int(i) < len(s.dest); i++ {
		if s.dest[i] != none && s.separation.purposes[i] != 0 {
			s.changeDestination(i, s.owner[i])
		}
	}
}

// detour returns the best receiver for leaving partition i among those with a working link, or none.
func (s *state) detour(i int32) int32 {
	peers := s.peersOf(i, nil)
	best, bestRank := none, rank{}
	for _, n := range s.receivers {
		if s.linkFailed(s.owner[i], n) {
			continue
		}
		if s.space(n, highMark) < s.size(i) {
			s.spaceLimited = true
			continue
		}
		r := rank{sharing: s.sharingCost(peers, n)}
		if s.poolDisk(&s.nodes[n]).Slow {
			r.unhealthy++
		}
		if best == none || r.less(bestRank) || r == bestRank && s.lighter(n, best) {
			best, bestRank = n, r
		}
	}
	return best
}

// changeDestination sends the planned move of partition i to node n instead, or drops the move if n is the owner.
func (s *state) changeDestination(i, n int32) {
	old, size := s.dest[i], s.size(i)
	s.count[old]--
	s.load[old] -= size
	if s.free[old] != unlimited {
		s.free[old] = saturatingAdd(s.free[old], size)
	}
	s.count[n]++
	s.load[n] = saturatingAdd(s.load[n], size)
	s.pos[i], s.dest[i] = n, none
	if n != s.owner[i] {
		s.dest[i], s.free[n] = n, take(s.free[n], size)
	}
}
