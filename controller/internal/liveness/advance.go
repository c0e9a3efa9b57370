package liveness

import (
	"maps"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const (
	// StallAfter is the time without progress after which a move gives up its slots.
	StallAfter = 15 * time.Second
	// redirectAfter is the shortest time without progress after which a move may get another destination. It spans two
	// of a destination's longest backoffs.
	redirectAfter = 25 * time.Second
	// futileAttempts is how many attempts may copy data and get no further before such copying stops being progress.
	futileAttempts = 2
	// slowestCopy is the rate, in bytes per second, that a new leader assumes for a copy that it has not watched.
	slowestCopy = 64 << 10
)

// advance is the leader's own record of whether a move gets closer to its end. The record begins with the assignment
// and outlives the destination's sessions, because a sick destination may report nothing, repeat an old report, or
// restart.
type advance struct {
	move  cluster.Assignment
	store string // empty for the log
	// inherited means that the move began under another leader, and that no report has shown staged data yet.
	inherited bool

	// report is the destination's latest report of the move, and incarnation that of its sender.
	report      cluster.MoveProgress
	incarnation cluster.Incarnation

	// advancedAt is the time of the last progress, or when this leader first saw the move.
	advancedAt time.Time
	// copyTime is how long the staged data took to copy.
	copyTime time.Duration
	// leastLeft is the fewest bytes that were ever left to copy. It is valid once staged is set.
	leastLeft cluster.Bytes
	staged    bool
	// Since leastLeft last fell: whether an attempt has ended, whether the current attempt has copied data again, and
	// how many earlier attempts did so.
	retrying, recopied bool
	futile             int

	// failingSince and failedAt are the first and the latest sign of a failure since advancedAt.
	failingSince, failedAt time.Time
	// sourceBlamedAt is when the source was last a possible cause of the stall.
	sourceBlamedAt time.Time
}

// observe updates the record from a report of the destination.
func (v *advance) observe(m cluster.MoveProgress, incarnation cluster.Incarnation, now time.Time) {
	before := v.report
	restarted := before.Attempt > 0 && (m.Attempt != before.Attempt || incarnation != v.incarnation)
	v.report, v.incarnation = m, incarnation
	if restarted || m.Phase == cluster.PhaseWaiting || m.Phase == cluster.PhaseBlocked {
		if v.recopied {
			v.futile++
		}
		v.retrying, v.recopied = true, false
		v.noteFailure(now)
	}
	if v.inherited && m.Done > 0 {
		v.inherited, v.copyTime = false, time.Duration(m.Done/slowestCopy)*time.Second
		if age := now.Sub(v.move.MoveStartedAt); age >= 0 {
			v.copyTime = min(v.copyTime, age)
		}
	}
	left := m.Total - min(m.Total, m.Done)
	switch copied := m.Done > before.Done || m.Passes > before.Passes; {
	case m.Done > 0 && (!v.staged || left < v.leastLeft):
		v.staged, v.leastLeft = true, left
		v.retrying, v.recopied, v.futile = false, false, 0
	case m.Phase == cluster.PhaseReady && v.move.CutoverHeld:
	case copied && v.futile < futileAttempts:
		// Writes keep pace with the copy, or a retry has to copy data again.
		v.recopied = v.retrying
	default:
		return
	}
	if !v.retrying && v.failedAt.IsZero() && m.Phase != cluster.PhaseReady {
		v.copyTime += now.Sub(v.advancedAt)
	}
	v.restartClock(now)
}

func (v *advance) restartClock(now time.Time) {
	v.advancedAt, v.failingSince, v.failedAt = now, time.Time{}, time.Time{}
}

func (v *advance) noteFailure(now time.Time) {
	if v.failingSince.IsZero() {
		v.failingSince = now
	}
	v.failedAt = now
}

// idle returns how long the move has made no progress. quiet is how long a healthy move may show none. That allowance
// does not cover the time during which the move has been failing.
func (v *advance) idle(quiet time.Duration, now time.Time) time.Duration {
	idle := now.Sub(v.advancedAt) - quiet
	if now.Sub(v.failedAt) < StallAfter {
		return max(idle, v.failedAt.Sub(v.failingSince))
	}
	return idle
}

// patience returns how long the move may be idle before it gets another destination.
func (v *advance) patience() time.Duration { return max(redirectAfter, v.copyTime) }

// frozen reports whether the source may be frozen for the move. A hung destination repeats a report of a freeze after
// the source has revoked the grant. A healthy one reports a freeze without a grant only while a service stops.
func (v *advance) frozen(destinationFit bool) bool {
	reported := v.report.Phase == cluster.PhaseFrozen || v.report.Phase == cluster.PhaseFlipping
	return v.move.Granted || reported && (v.move.Handoff == 0 || v.store != "" && destinationFit)
}

// needsOperator reports whether the move has stopped for a reason that another destination would not remove.
func (v *advance) needsOperator() bool {
	action := v.report.Remedy.Action
	return v.move.Failed() || v.report.Halted() || action == cluster.CancelMove || action == cluster.RaiseMaxPause ||
		action == cluster.CheckSourceDisk
}

// refused reports whether the checks of a service block the move. Either host may be the cause.
func (v *advance) refused() bool {
	return v.store != "" && v.report.Phase == cluster.PhaseBlocked && v.report.Remedy.Action != cluster.FreeSpace
}

// plannersChoice reports whether the planner is free to choose the move's destination.
func (v *advance) plannersChoice() bool {
	a := v.move
	return a.Origin() != cluster.ByOperator && a.Target != a.Home && !a.CutoverHeld && !a.Unconfirmed
}

// FollowMove starts, updates or ends the record of a partition's move. inherited means that the move may have begun
// before this leader was watching.
func (t *Tracker) FollowMove(a cluster.Assignment, store string, inherited bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.advances[a.Partition]
	if v != nil && v.move.Target == a.Owner {
		t.links.noteFlip(linkOf(v.move), now)
	}
	switch {
	case !a.Moving():
		delete(t.advances, a.Partition)
	case v != nil && v.move.MoveID == a.MoveID:
		v.move = a
	default:
		t.advances[a.Partition] = &advance{move: a, store: store, inherited: inherited, advancedAt: now}
	}
}

// trackAdvances updates the records of the moves in a session's last report, and reports whether a stalled move has
// advanced. Such a move stops counting as stalled immediately, so that status agrees with the report.
func (t *Tracker) trackAdvances(s *session, now time.Time) (resumed bool) {
	for _, m := range s.moves {
		v := t.advances[m.Partition]
		if v == nil || v.move.MoveID != m.MoveID {
			continue
		}
		v.observe(m, s.Incarnation, now)
		if t.review.stalled(v.move) && v.advancedAt.Equal(now) {
			if !resumed {
				t.review.stalls = maps.Clone(t.review.stalls) // snapshots share the old map
			}
			delete(t.review.stalls, m.Partition)
			resumed = true
		}
	}
	return resumed
}
