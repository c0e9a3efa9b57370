package pacing

import (
	"context"
	"sync"
	"time"
)

const (
	// A Job counts as slowed once it has waited for notableDelay within a second. Shorter waits only smooth its bursts.
	notableDelay = 200 * time.Millisecond
	// slowedFor is how long a Job then counts as slowed. It spans several heartbeats, so that a report is steady.
	slowedFor = 3 * time.Second
)

// Job is background work that is paced only at times. The zero value is not paced. It is safe for concurrent use.
type Job struct {
	mu    sync.Mutex
	pacer *Pacer
	// paced is nil while the job is not paced. lift cancels that context, which ends the waits in progress.
	paced context.Context
	lift  context.CancelFunc
	// delayed is the sum of the waits since delayedSince.
	delayed      time.Duration
	delayedSince time.Time
	slowedAt     time.Time
}

// Set selects the job's Pacer, and whether it may delay the job. Work that is not paced still counts against the limit.
func (j *Job) Set(p *Pacer, paced bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pacer = p
	switch {
	case paced && p != nil && j.paced == nil:
		j.paced, j.lift = context.WithCancel(context.Background())
	case !paced && j.paced != nil:
		j.lift()
		j.paced, j.slowedAt = nil, time.Time{}
	}
}

// Paced reports whether the job may be delayed.
func (j *Job) Paced() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.paced != nil
}

// Lifted reports whether the job has a Pacer, but is not paced.
func (j *Job) Lifted() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.pacer != nil && j.paced == nil
}

// AfterLift calls f in its own goroutine when pacing is lifted, unless stop is called first. If the job is not paced,
// AfterLift does nothing and returns nil.
func (j *Job) AfterLift(f func()) (stop func() bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.paced == nil {
		return nil
	}
	return context.AfterFunc(j.paced, f)
}

// Slowed reports whether the job is paced and has recently been delayed by that.
func (j *Job) Slowed() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return time.Since(j.slowedAt) < slowedFor
}

// Wait blocks until n bytes may be read or written, pacing is lifted or ctx ends.
func (j *Job) Wait(ctx context.Context, n int) error {
	j.mu.Lock()
	delay, paced := j.pacer.reserve(n), j.paced
	if delay <= 0 || paced == nil {
		j.mu.Unlock()
		return ctx.Err()
	}
	j.noteDelayLocked(delay)
	j.mu.Unlock()
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-paced.Done():
	case <-ctx.Done():
	}
	return ctx.Err()
}

// NoteDelay records time for which a limit outside of Wait has held the job back.
func (j *Job) NoteDelay(delay time.Duration) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.paced != nil {
		j.noteDelayLocked(delay)
	}
}

func (j *Job) noteDelayLocked(delay time.Duration) {
	now := time.Now()
	if now.Sub(j.delayedSince) > time.Second {
		j.delayed, j.delayedSince = 0, now
	}
	if j.delayed += delay; j.delayed >= notableDelay {
		j.slowedAt = now
	}
}
