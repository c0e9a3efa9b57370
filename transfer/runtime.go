package transfer

import (
	"context"
	"math"
	"sync"
	"time"
)

// Runtime provides the goroutines, timers and clock that moves use. Goroutines returns the real one. The simulation
// supplies its own, which runs one task at a time in a deterministic order.
type Runtime interface {
	// Now returns the monotonic time since an arbitrary start. It is always positive, so that zero can mean "unset".
	Now() time.Duration
	// Go runs fn concurrently. fn's context is cancelled when ctx is, or when stop is called.
	Go(ctx context.Context, fn func(context.Context)) (stop context.CancelFunc)
	// Timeout is context.WithTimeout on this Runtime's clock.
	Timeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc)
	// Signal returns a new signal that is not set.
	Signal() Signal
}

// Signal wakes a single waiting goroutine.
type Signal interface {
	// Set ends the current Wait or, if there is none, the next one.
	Set()
	// Wait blocks until the signal is set, the clock reaches until, or ctx ends.
	Wait(ctx context.Context, until time.Duration)
}

// never is a deadline that is never reached.
const never = time.Duration(math.MaxInt64)

// Goroutines returns a Runtime that uses real goroutines and the real clock.
func Goroutines() Runtime { return goroutines{time.Now()} }

type goroutines struct{ start time.Time }

func (g goroutines) Now() time.Duration { return time.Since(g.start) + time.Second }

func (g goroutines) Go(ctx context.Context, fn func(context.Context)) context.CancelFunc {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		fn(ctx)
	}()
	return cancel
}

func (g goroutines) Timeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, d)
}

func (g goroutines) Signal() Signal { return signal{g, make(chan struct{}, 1)} }

type signal struct {
	g   goroutines
	set chan struct{}
}

func (s signal) Set() {
	select {
	case s.set <- struct{}{}:
	default:
	}
}

func (s signal) Wait(ctx context.Context, until time.Duration) {
	t := time.NewTimer(until - s.g.Now())
	defer t.Stop()
	select {
	case <-s.set:
	case <-t.C:
	case <-ctx.Done():
	}
}

// sleep returns after d, or with an error when ctx ends.
func sleep(ctx context.Context, r Runtime, d time.Duration) error {
	r.Signal().Wait(ctx, r.Now()+d)
	return ctx.Err()
}

// meanwhile runs fn concurrently. The caller must call wait, which can cancel fn and returns once it has ended.
func meanwhile(ctx context.Context, r Runtime, fn func(context.Context)) (wait func(cancel bool)) {
	done := newInbox(r)
	stop := r.Go(ctx, func(ctx context.Context) {
		fn(ctx)
		done.post(true)
	})
	return func(cancel bool) {
		if cancel {
			stop()
		}
		done.next(context.WithoutCancel(ctx), r, never)
	}
}

// inbox is a FIFO queue of events for the goroutine that owns a move. It is unbounded, because events come only from
// assignment changes and from a peer's calls in flight.
type inbox struct {
	posted Signal
	mu     struct {
		sync.Mutex
		waiting []any
		closed  bool
	}
}

func newInbox(r Runtime) *inbox { return &inbox{posted: r.Signal()} }

// post queues e. It returns false if the inbox is closed.
func (b *inbox) post(e any) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.closed {
		return false
	}
	b.mu.waiting = append(b.mu.waiting, e)
	b.posted.Set()
	return true
}

// next returns the next event, or nil if none arrives before until or before ctx ends.
func (b *inbox) next(ctx context.Context, r Runtime, until time.Duration) any {
	for {
		if e := b.take(); e != nil {
			return e
		}
		if ctx.Err() != nil || r.Now() >= until {
			return nil
		}
		b.posted.Wait(ctx, until)
	}
}

func (b *inbox) take() any {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.mu.waiting) == 0 {
		return nil
	}
	e := b.mu.waiting[0]
	b.mu.waiting = b.mu.waiting[1:]
	return e
}

// close closes the inbox and returns the events that were still queued.
func (b *inbox) close() []any {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.closed = true
	return b.mu.waiting
}
