package liveness

import (
	"maps"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const (
	// avoidFor is how long the planner avoids a link after a failing move was taken off that link.
	avoidFor = 5 * time.Minute
	// blameLinks is the number of failed links from which their common node is the likely cause.
	blameLinks = 2
)

// Link is the source and the destination of a move.
type Link struct{ From, To cluster.NodeID }

func linkOf(a cluster.Assignment) Link { return Link{a.Owner, a.Target} }

// linkHistory records how recent moves have ended.
type linkHistory struct {
	abandonedAt map[Link]time.Time
	// flippedAt is when a move from each source last completed.
	flippedAt map[cluster.NodeID]time.Time
}

func newLinkHistory() linkHistory {
	return linkHistory{abandonedAt: map[Link]time.Time{}, flippedAt: map[cluster.NodeID]time.Time{}}
}

func (h linkHistory) noteFlip(l Link, now time.Time) {
	delete(h.abandonedAt, l)
	h.flippedAt[l.From] = now
}

func (h linkHistory) expire(now time.Time) {
	// A time in the future comes from an earlier leader with a wrong clock.
	maps.DeleteFunc(h.abandonedAt, func(_ Link, at time.Time) bool { return now.Sub(at).Abs() >= avoidFor })
	maps.DeleteFunc(h.flippedAt, func(_ cluster.NodeID, at time.Time) bool { return now.Sub(at) >= avoidFor })
}

// AvoidLink makes the planner avoid a link, on which a failing move was given up at the given time.
func (t *Tracker) AvoidLink(l Link, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.links.abandonedAt[l] = at
}

// Abandon makes the planner avoid the link of a move that is about to be cancelled or replaced, if the move is failing.
// The planner skips a silent destination anyway, and may use that node again once it is back.
func (t *Tracker) Abandon(a cluster.Assignment, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.session(a.Target)
	p, _ := s.Progress(a)
	failing := t.review.stalled(a) || s.Stuck(a) || p.LastError != "" && p.Attempt > 1 || s.DiskProblem() != nil
	if failing && now.Sub(s.LastSeen) <= t.cfg.LeaseTTL {
		t.links.abandonedAt[linkOf(a)] = now
	}
}

// FailedTargets returns, in order, the nodes to which moves from a source have recently made no progress.
func (s Snapshot) FailedTargets(source cluster.NodeID) []cluster.NodeID {
	return slices.Clip(s.review.failedTargets[source])
}

// FailsAsTarget reports whether moves from several healthy sources to a node have recently made no progress.
func (s Snapshot) FailsAsTarget(id cluster.NodeID) bool {
	return s.review.failedSources[id] >= blameLinks
}
