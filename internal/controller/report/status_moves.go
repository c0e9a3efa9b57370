package report

import (
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/controller/drain"
)

// checkPlan reports moves that are blocked, queued or held back.
func (s status) checkPlan() {
	blocked := append(drain.Unplaced(s.Plan.Blocked), drain.StuckMoves(s.Cluster)...)
	s.out.MovesBlocked = uint32(len(blocked))
	s.out.MovesWaiting = uint32(s.Plan.Waiting)
	for _, text := range Blockers(s.Cluster, blocked) {
		s.add(stalled, nextMoves, "%s", text)
	}
	switch waiting := english.Plural(s.Plan.Waiting, "move waits", "moves wait"); {
	case s.Plan.Waiting == 0:
	case s.Settings.RebalancePaused:
		s.add(stalled, nextResume, "rebalancing is paused: %s", waiting)
	default:
		s.add(moving, "", "%s for a slot", waiting)
	}
	if s.Plan.OnHold > 0 {
		s.add(degraded, nextMembers,
			"rebalancing holds: %d of %d nodes are dead or silent (max_away_percent=%d); %d moves wait, drains go on",
			s.Plan.Unavailable, len(s.Nodes), s.Settings.MaxAwayPercent, s.Plan.OnHold)
	}
	if s.Plan.Cooling > 0 {
		s.add(fine, "", "%d partitions that should move for balance moved a moment ago and rest (move_cooldown=%s)",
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
		for _, text := range Blockers(s.Cluster, blockers) {
			s.add(stalled, nextMembers+" "+string(n.ID), "node %s can't leave: %s", n.ID, text)
		}
	}
}
