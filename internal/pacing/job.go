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
	// lifted is nil while the job is not paced. Closing it ends the waits in progress.
	lifted chan struct{}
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
	case paced && p != nil && j.lifted == nil:
		j.lifted = make(chan struct{})
	case !paced && j.lifted != nil:
		close(j.lifted)
		j.lifted, j.slowedAt = nil, time.Time{}
	}
}

// Paced reports whether the job may be delayed.
func (j *Job) Paced() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.lifted != nil
}

// Lifted reports whether the job has a Pacer, but is not paced.
func (j *Job) Lifted() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.pacer != nil && j.lifted == nil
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
	delay, lifted := j.pacer.reserve(n), j.lifted
	if delay <= 0 || lifted == nil {
		j.mu.Unlock()
		return ctx.Err()
	}
	j.noteDelay(delay)
	j.mu.Unlock()
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-lifted:
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (j *Job) noteDelay(delay time.Duration) {
	now := time.Now()
	if now.Sub(j.delayedSince) > time.Second {
		j.delayed, j.delayedSince = 0, now
	}
	if j.delayed += delay; j.delayed >= notableDelay {
		j.slowedAt = now
	}
}
