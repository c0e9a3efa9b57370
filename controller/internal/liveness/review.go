package liveness

import (
	"maps"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const (
	// quietStep is how long a healthy move of a service may show no progress: a checkpoint, the verification of a
	// standby and the download of an image copy no bytes.
	quietStep = 10 * time.Minute
	// throttledStep is how many bytes may pass a node's rate limiter before a move gets its turn.
	throttledStep = 4 << 20
)

// moveReview is the leader's judgement of the moves in flight. It is immutable, so snapshots share it.
type moveReview struct {
	stalls map[cluster.PartitionID]cluster.MoveID
	// failedTargets lists the destinations of the failed links, by source.
	failedTargets map[cluster.NodeID][]cluster.NodeID
	// failedSources counts the failed links from healthy sources, by destination.
	failedSources map[cluster.NodeID]int
}

func (r moveReview) stalled(a cluster.Assignment) bool {
	return a.Moving() && r.stalls[a.Partition] == a.MoveID
}

// NotAdvancing reports whether the leader has seen no progress of a move for StallAfter, whatever the destination
// reports. A move that is paced, or is ready for its cutover, counts as advancing.
func (s Snapshot) NotAdvancing(a cluster.Assignment) bool { return s.review.stalled(a) }

// Overdue is a stalled move that may get another destination.
type Overdue struct {
	cluster.Assignment
	// Refused means that a service's checks block the move, so the cause may be on the source.
	Refused bool
}

// ReviewMoves judges the moves in flight, and returns the overdue ones in order. changed reports whether the planner's
// input has changed.
func (t *Tracker) ReviewMoves(
	nodes []cluster.Node, settings cluster.Settings, now time.Time,
) (overdue []Overdue, changed bool) {
	if !t.needsReview(now) {
		return nil, false
	}
	r := moveReviewer{
		Snapshot: t.Snapshot(nodes, nil, now), settings: settings, nodes: map[cluster.NodeID]cluster.Node{},
	}
	for _, n := range nodes {
		r.nodes[n.ID] = n
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	// A leader that rebuilds its board does not see the deletions in the revisions that it skips.
	t.machine.Read(func(state fsm.Reader) {
		maps.DeleteFunc(t.advances, func(p cluster.PartitionID, _ *advance) bool {
			_, exists := state.Assignment(p)
			return !exists
		})
	})
	before := t.review
	t.review, overdue = r.judge(t.advances, t.links)
	for p, v := range t.advances {
		if before.stalled(v.move) != t.review.stalled(v.move) {
			t.changed[p], changed = struct{}{}, true
		}
	}
	return overdue, changed || !maps.Equal(before.failedSources, t.review.failedSources) ||
		!maps.EqualFunc(before.failedTargets, t.review.failedTargets, slices.Equal)
}

// MoveDeadlines returns the times at which a move becomes stalled or overdue unless it advances. No heartbeat announces
// either, so the leader must schedule a review. Some of the times may be in the past.
func (t *Tracker) MoveDeadlines(settings cluster.Settings) []time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []time.Time
	for _, v := range t.advances {
		for _, idleSince := range []time.Time{v.advancedAt.Add(v.quietTime(settings)), v.failingSince} {
			out = append(out, idleSince.Add(StallAfter), idleSince.Add(v.patience()))
		}
		out = append(out, v.sourceBlamedAt.Add(redirectAfter))
	}
	return out
}

// needsReview reports whether a review could find anything, or has an earlier finding to withdraw.
func (t *Tracker) needsReview(now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.links.expire(now)
	needed := len(t.links.abandonedAt)+len(t.review.stalls)+len(t.review.failedTargets) > 0
	for _, v := range t.advances {
		if v.advancedAt.Before(t.listeningSince) {
			v.restartClock(t.listeningSince) // the leader was paused, and has missed reports
		}
		needed = needed || now.Sub(v.advancedAt) >= StallAfter
	}
	return needed
}

// moveReviewer holds the input of one review.
type moveReviewer struct {
	Snapshot
	settings cluster.Settings
	nodes    map[cluster.NodeID]cluster.Node
}

// judge finds the stalled moves and the failed links, and then the moves whose destination is to blame.
func (r moveReviewer) judge(advances map[cluster.PartitionID]*advance, history linkHistory) (moveReview, []Overdue) {
	out := moveReview{
		stalls:        map[cluster.PartitionID]cluster.MoveID{},
		failedTargets: map[cluster.NodeID][]cluster.NodeID{}, failedSources: map[cluster.NodeID]int{},
	}
	failed := maps.Clone(history.abandonedAt)
	for p, v := range advances {
		reported := v.incarnation == r.Sessions[v.move.Target].Incarnation
		if !reported || !r.destinationFit(v) {
			v.noteFailure(r.Now)
		}
		if r.idle(v) < StallAfter {
			continue
		}
		out.stalls[p] = v.move.MoveID
		if !v.needsOperator() && !v.refused() && !r.Sessions[v.move.Owner].Damaged(p) {
			failed[linkOf(v.move)] = r.Now
		}
	}
	// unexplained counts, by source, the failed links to destinations that look healthy.
	unexplained := map[cluster.NodeID]int{}
	for l := range failed {
		out.failedTargets[l.From] = append(out.failedTargets[l.From], l.To)
		if r.canReceive(l.To) {
			unexplained[l.From]++
		}
	}
	for source, targets := range out.failedTargets {
		slices.Sort(targets)
		if r.canSend(source) && unexplained[source] < blameLinks {
			for _, target := range targets {
				out.failedSources[target]++
			}
		}
	}
	var overdue []Overdue
	for p, v := range advances {
		source, fit := v.move.Owner, r.destinationFit(v)
		suspect := unexplained[source] >= blameLinks && !history.flippedAt[source].After(v.advancedAt)
		if suspect || !r.canSend(source) || r.Sessions[source].Damaged(p) {
			v.sourceBlamedAt = r.Now
		}
		// After a fault of the source, the current destination gets time for another attempt.
		waited := r.idle(v) >= v.patience() && r.Now.Sub(v.sourceBlamedAt) >= redirectAfter
		// A healthy host keeps its copy of a service, because an operator can remove what the checks have found.
		refused := v.refused() && fit
		if waited && v.plannersChoice() && !v.needsOperator() && !v.frozen(fit) && !(refused && v.staged) {
			overdue = append(overdue, Overdue{Assignment: v.move, Refused: refused})
		}
	}
	slices.SortFunc(overdue, func(a, b Overdue) int { return a.Partition.Compare(b.Partition) })
	return out, overdue
}

// idle returns how long a move has made no progress, apart from the time that a healthy move could need.
func (r moveReviewer) idle(v *advance) time.Duration {
	paces := func(id cluster.NodeID) bool {
		return slices.Contains(r.Sessions[id].Report.GetPacedMoves(), uint64(v.move.MoveID))
	}
	if paces(v.move.Owner) || paces(v.move.Target) {
		return v.idle(r.Now.Sub(v.advancedAt), r.Now)
	}
	return v.idle(v.quietTime(r.settings), r.Now)
}

// quietTime returns how long a healthy move that is not paced may show no progress.
func (v *advance) quietTime(settings cluster.Settings) time.Duration {
	var quiet time.Duration
	if v.store != "" {
		quiet = quietStep
	}
	if limit := settings.CopyRatePerNode; limit > 0 {
		quiet += time.Duration(throttledStep/limit) * time.Second
	}
	return quiet
}

// running reports whether a node's agent holds a lease and does not keep crashing.
func (r moveReviewer) running(id cluster.NodeID) bool {
	return r.nodes[id].Status == cluster.NodeAlive && !r.Silent(id) &&
		!r.Sessions[id].Crashing(r.settings.RebalanceDelay, r.Now)
}

// canReceive reports whether a node shows no fault that would stall a move to that node.
func (r moveReviewer) canReceive(id cluster.NodeID) bool {
	return r.running(id) && !r.Unreachable(r.nodes[id]) && r.Sessions[id].DiskProblem() == nil
}

// destinationFit reports whether a move's destination shows no fault. A node stops offering a store whose driver has
// died.
func (r moveReviewer) destinationFit(v *advance) bool {
	offered := func(s cluster.NodeStore) bool { return s.Name == v.store }
	return r.canReceive(v.move.Target) && (v.store == "" || slices.ContainsFunc(r.nodes[v.move.Target].Stores, offered))
}

// canSend reports whether a source is healthy. The leader's own dials do not count, because the faulty link may be the
// one between the leader's host and the source.
func (r moveReviewer) canSend(id cluster.NodeID) bool {
	s := r.Sessions[id]
	return r.running(id) && !r.Isolated(r.nodes[id]) && !s.DiskFailing() && s.Report.GetSetBack() == nil
}

// SlotHolders returns the links of the moves that hold a slot, by partition.
func (t *Tracker) SlotHolders() map[cluster.PartitionID]Link {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[cluster.PartitionID]Link{}
	for p, v := range t.advances {
		if a := v.move; !t.stuck(a) && !t.session(a.Owner).dead && !t.session(a.Target).dead {
			out[p] = linkOf(a)
		}
	}
	return out
}

// stuck reports whether a move holds no slot.
func (t *Tracker) stuck(a cluster.Assignment) bool {
	s := t.session(a.Target)
	return s.Stuck(a) || s.Ready(a) || t.review.stalled(a)
}
