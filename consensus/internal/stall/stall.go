// Package stall decides when a member's storage has stopped making progress, so that all backends use the same limits.
//
// The package counts ticks and reads no clock. A process that is descheduled misses its ticks, so the pause does not
// count as a stall. The package neither looks for the cause of a stall nor chooses a successor.
package stall

// The limits, in election timeouts.
const (
	// slowAfter is the wait that makes a member a poor successor, because an election needs faster writes.
	slowAfter = 1
	// stalledAfter is the wait that makes a member stalled.
	stalledAfter = 3
	// recurrence is how long a member remembers a stall from which it has recovered.
	recurrence = 300
)

// Queue measures how long one worker has gone without completing any of its pending work. The zero value is idle.
type Queue struct{ pending, waited int }

// Add records one new piece of work.
func (q *Queue) Add() { q.pending++ }

// Done records that n pieces of work have completed.
func (q *Queue) Done(n int) {
	if n > 0 {
		q.pending, q.waited = max(0, q.pending-n), 0
	}
}

// Tick advances the time.
func (q *Queue) Tick() {
	if q.pending > 0 {
		q.waited++
	}
}

// Waited returns the ticks without progress.
func (q *Queue) Waited() int { return q.waited }

// Detector judges one member by how long the member's work has waited.
type Detector struct {
	election, waited int
	// slowFor and recoveredFor count down the ticks for which a slow operation and an ended stall are remembered.
	slowFor, recoveredFor int
	required              uint64
}

// NewDetector returns a Detector for an election timeout of the given number of ticks.
func NewDetector(electionTicks int) Detector { return Detector{election: electionTicks} }

// Tick advances the time. waited is the number of ticks for which pending work has made no progress, and lastIndex is
// the end of the log.
func (d *Detector) Tick(waited int, lastIndex uint64) {
	d.slowFor, d.recoveredFor = max(0, d.slowFor-1), max(0, d.recoveredFor-1)
	if d.Stalled() && waited < d.waited {
		d.recoveredFor = recurrence * d.election
	}
	d.waited = waited
	if waited >= slowAfter*d.election {
		d.slowFor = stalledAfter * d.election
	} else {
		d.required = lastIndex
	}
}

// Slow reports whether the member has recently needed an election timeout for one operation.
func (d *Detector) Slow() bool { return d.slowFor > 0 }

// Stalled reports whether the member has stopped making progress.
func (d *Detector) Stalled() bool { return d.waited >= stalledAfter*d.election }

// ShouldHandOver reports whether a leader should look for a successor. A member that has recently recovered from a
// stall waits twice as long, so that short stalls that every leader suffers do not pass leadership around forever.
func (d *Detector) ShouldHandOver() bool {
	return d.Stalled() && (d.recoveredFor == 0 || d.waited >= 2*stalledAfter*d.election)
}

// RequiredIndex returns the end of the log early in the current stall. A member that has reached this index has
// completed the work on which this member is stuck.
func (d *Detector) RequiredIndex() uint64 { return d.required }
