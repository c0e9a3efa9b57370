package liveness

import (
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// minStall is the shortest time without progress after which a copy counts as stalled.
const minStall = 15 * time.Second

// progressLog holds the reports in which a move's copied bytes changed, oldest first. A throttled copy advances in
// steps that may be further apart than heartbeats, so two consecutive heartbeats do not give its rate.
type progressLog struct {
	attempt uint32
	points  []progressPoint
	// stalledFor is zero unless the latest point is unusually old.
	stalledFor time.Duration
}

type progressPoint struct {
	at   time.Time
	done cluster.Bytes
}

// observe returns the log after a report of a move that is catching up. It does not modify l.
func (l progressLog) observe(m cluster.MoveProgress, now time.Time) progressLog {
	point, n := progressPoint{now, m.Done}, len(l.points)
	if n == 0 || m.Attempt != l.attempt || m.Done < l.points[n-1].done ||
		l.stalledFor > 0 && m.Done > l.points[n-1].done {
		return progressLog{attempt: m.Attempt, points: []progressPoint{point}}
	}
	if last := l.points[n-1]; m.Done == last.done {
		patience := minStall
		if n > 1 {
			patience = max(patience, 3*last.at.Sub(l.points[n-2].at))
		}
		switch idle := now.Sub(last.at); {
		case m.Done >= m.Total: // nothing is left to copy
			l.points, l.stalledFor = []progressPoint{point}, 0
		case idle >= patience:
			l.stalledFor = idle
		}
		return l
	}
	l.points = append(slices.Clip(l.points), point)
	// The first interval of a copy includes its setup and the rate limiter's burst.
	for len(l.points) > 2 && (l.points[0].done == 0 || now.Sub(l.points[1].at) >= rateWindow) {
		l.points = l.points[1:]
	}
	return l
}

// rate returns the mean rate in bytes per second, or false if the log is too short.
func (l progressLog) rate() (cluster.Bytes, bool) {
	first, last := l.points[0], l.points[len(l.points)-1]
	switch elapsed := last.at.Sub(first.at); {
	case l.stalledFor > 0:
		return 0, true
	case elapsed > 0:
		return max(1, cluster.Bytes(float64(last.done-first.done)/elapsed.Seconds())), true
	}
	return 0, false
}

// measureRates sets the rate of each move, and returns their new logs. The destination only measures the rate at the
// end of a pass, which for a large partition is near the end of the copy.
func measureRates(
	moves []cluster.MoveProgress, before map[cluster.MoveID]progressLog, now time.Time,
) map[cluster.MoveID]progressLog {
	var logs map[cluster.MoveID]progressLog
	for i := range moves {
		switch m := &moves[i]; {
		case m.Phase == cluster.PhaseWaiting || m.Phase == cluster.PhaseBlocked:
			m.BytesPerSecond = 0
		case m.Phase == cluster.PhaseCatchingUp && m.Total > 0:
			if logs == nil {
				logs = map[cluster.MoveID]progressLog{}
			}
			logs[m.MoveID] = before[m.MoveID].observe(*m, now)
			if rate, ok := logs[m.MoveID].rate(); ok {
				m.BytesPerSecond = rate
			}
		}
	}
	return logs
}

// StalledFor returns how long a move to the node has copied nothing, or zero if that is not unusual.
func (s Session) StalledFor(a cluster.Assignment) time.Duration {
	return s.progress[a.MoveID].stalledFor
}

// RateOf returns a move's rate in bytes per second, or zero if the rate is unknown. Unless limit is zero, the rates of
// the node's moves are scaled down to add up to at most limit. Measured rates can exceed the limit after a burst, or
// when the limit has just been lowered.
func (s Session) RateOf(a cluster.Assignment, limit cluster.Bytes) cluster.Bytes {
	m, _ := s.Progress(a)
	var sum cluster.Bytes
	for _, other := range s.moves {
		if other.Phase == cluster.PhaseCatchingUp {
			sum += other.BytesPerSecond
		}
	}
	if limit == 0 || m.BytesPerSecond == 0 || m.Phase != cluster.PhaseCatchingUp || sum <= limit {
		return m.BytesPerSecond
	}
	return max(1, cluster.Bytes(float64(m.BytesPerSecond)/float64(sum)*float64(limit)))
}

// MeanRateOf returns a move's bytes per second from its start to its last progress, or zero if that is unknown. A copy
// advances in steps, so RateOf can be far higher until it has seen several of them.
func (s Session) MeanRateOf(a cluster.Assignment) float64 {
	points := s.progress[a.MoveID].points
	if n := len(points); n > 0 && points[n-1].at.After(a.MoveStartedAt) {
		return float64(points[n-1].done) / points[n-1].at.Sub(a.MoveStartedAt).Seconds()
	}
	return 0
}

// SinceProgress returns how long ago a move last reported more copied bytes, or zero if the move is not copying.
func (s Session) SinceProgress(a cluster.Assignment, now time.Time) time.Duration {
	if points := s.progress[a.MoveID].points; len(points) > 0 {
		return max(0, now.Sub(points[len(points)-1].at))
	}
	return 0
}
