package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/controller/drain"
)

// checkPlan reports moves that are blocked, queued or held back.
func (s status) checkPlan() {
	blocked := append(drain.Unplaced(s.Plan.Blocked), drain.StuckMoves(s.Cluster)...)
	s.out.MovesBlocked += uint32(len(blocked))
	s.out.MovesWaiting = uint32(s.Plan.Waiting)
	s.addBlockers("", nextMoves, slices.DeleteFunc(blocked, s.ruleBlocksDrain))
	switch waiting := english.Plural(s.Plan.Waiting, "move is waiting", "moves are waiting"); {
	case s.Plan.Waiting == 0:
	case s.Settings.RebalancePaused:
		s.add(stalled, nextResume, "rebalancing is paused: %s", waiting)
	default:
		s.add(moving, "", "%s for a slot", waiting)
	}
	if s.Plan.OnHold > 0 {
		s.add(degraded, nextMembers,
			"rebalancing is suspended: %d of %d nodes are dead or silent (max_away_percent=%d); %d moves are waiting, drains continue",
			s.Plan.Unavailable, len(s.Nodes), s.Settings.MaxAwayPercent, s.Plan.OnHold)
	}
	if s.Plan.Cooling > 0 {
		s.add(fine, "", "%d partitions moved recently and will be rebalanced after their cooldown (move_cooldown=%s)",
			s.Plan.Cooling, s.Settings.MoveCooldown)
	}
	if l := currentWorkload(s.Cluster, nil); l.inFlight+l.waiting > 0 {
		s.out.Estimate = estimate(s.Cluster, l)
	}
}

// checkDrains reports draining nodes and the blockers that need an operator.
func (s status) checkDrains() {
	for _, n := range s.Nodes {
		if !n.Draining {
			continue
		}
		s.add(moving, "", "node %s is draining", n.ID)
		blockers := slices.DeleteFunc(drain.Blockers(s.Cluster, n), func(b drain.Blocker) bool { return !b.NeedsOperator })
		s.addBlockers(fmt.Sprintf("node %s can't leave: ", n.ID), nextMembers+" "+string(n.ID), blockers)
	}
}

// ruleBlocksDrain reports whether a placement rule keeps a partition on a draining node. checkDrains lists those.
func (s status) ruleBlocksDrain(b drain.Blocker) bool {
	if b.Unplaced == nil {
		return false
	}
	owner, _ := s.Node(b.Unplaced.Owner)
	return owner.Draining && s.remedy(b) != ""
}

// addBlockers adds a finding for each blocker. Its next command is the blocker's remedy, or else fallback.
func (s status) addBlockers(prefix, fallback string, blockers []drain.Blocker) {
	for _, line := range blockerLines(s.Cluster, blockers) {
		remedy := s.remedy(line.blocker)
		s.add(stalled, cmp.Or(remedy, fallback), "%s%s", prefix, strings.TrimSuffix(line.text, remedyNote(remedy)))
	}
}

// remedy returns the command that removes a blocker, or "" if no single command does.
func (s status) remedy(b drain.Blocker) string {
	switch {
	case b.Unplaced != nil:
		return ruleRemedy(s.Cluster, b.Unplaced.Cause, *b.Partition, b.Unplaced.Owner)
	case b.Reason == drain.Paused:
		return nextResume
	case b.Reason == drain.Maintenance:
		return "naradctl-plane cluster maintenance stop " + string(b.Node)
	}
	return ""
}
