// Package backoff implements the delays between retries. The caller must limit the number of attempts.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Backoff is a capped exponential backoff. It is not safe for concurrent use.
type Backoff struct{ min, max, next time.Duration }

// New returns a Backoff whose first wait is min.
func New(min, max time.Duration) *Backoff { return &Backoff{min: min, max: max, next: min} }

// Reset restarts the backoff at its minimum.
func (b *Backoff) Reset() { b.next = b.min }

// Wait sleeps for the next interval. It returns false if ctx ends first.
func (b *Backoff) Wait(ctx context.Context) bool {
	d := b.next
	if ctx.Value(sleepKey{}) == nil {
		d = Jitter(d)
	}
	b.next = min(2*b.next, b.max)
	return Sleep(ctx, d)
}

// Jitter shortens d by a random amount of up to a quarter, so that callers that failed together do not retry together.
func Jitter(d time.Duration) time.Duration {
	if d < 4 {
		return d
	}
	return d - time.Duration(rand.Int64N(int64(d/4)))
}

type sleepKey struct{}

// WithSleep returns a context in which Sleep and Wait call sleep instead of using a timer, and add no jitter. It is for
// deterministic simulation.
func WithSleep(ctx context.Context, sleep func(context.Context, time.Duration)) context.Context {
	return context.WithValue(ctx, sleepKey{}, sleep)
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	if sleep, ok := ctx.Value(sleepKey{}).(func(context.Context, time.Duration)); ok {
		sleep(ctx, d)
		return ctx.Err() == nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}
