package report

import (
	"cmp"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/controller/drain"
)

// checkPlan reports moves that are blocked, queued or held back.
func (s status) checkPlan() {
	blocked := append(drain.Unplaced(s.Plan.Blocked), drain.StuckMoves(s.Cluster)...)
	s.out.MovesBlocked += uint32(len(blocked))
	s.out.MovesWaiting = uint32(s.Plan.Waiting)
	for _, text := range Blockers(s.Cluster, blocked) {
		s.add(stalled, nextMoves, "%s", text)
	}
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
		remedies := map[string]string{}
		for _, b := range blockers {
			switch b.Reason {
			case drain.Paused:
				remedies[blockerText(s.Cluster, b)] = nextResume
			case drain.Maintenance:
				remedies[blockerText(s.Cluster, b)] = "naradctl-plane cluster maintenance stop " + string(n.ID)
			}
		}
		for _, text := range Blockers(s.Cluster, blockers) {
			s.add(stalled, cmp.Or(remedies[text], nextMembers+" "+string(n.ID)), "node %s can't leave: %s", n.ID, text)
		}
	}
}
