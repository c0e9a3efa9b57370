package transfer

import (
	"context"
	"math"
	"sync"
	"time"
)

// Runtime has moves run side by side, wait, and know the time. Goroutines does it in a process. A simulation brings its
// own, in which one thing happens at a time, in an order that repeats.
type Runtime interface {
	// Now is the monotonic time since some start. It is above zero, so that zero stays "never".
	Now() time.Duration
	// Go runs fn beside the caller. fn's context ends with ctx, or when stop is called.
	Go(ctx context.Context, fn func(context.Context)) (stop context.CancelFunc)
	// Timeout is context.WithTimeout by this time.
	Timeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc)
	// Signal makes a signal that is not set.
	Signal() Signal
}

// Signal wakes the one who waits for it.
type Signal interface {
	// Set ends the wait in progress, or else the next one.
	Set()
	// Wait returns when the signal is set, at a time, or when ctx ends.
	Wait(ctx context.Context, until time.Duration)
}

// never is a time to wait until.
const never = time.Duration(math.MaxInt64)

// Goroutines returns the Runtime of a process, whose time begins now.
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

// inbox has events wait, in order, for the goroutine that owns a move. There are as many as an assignment changes and a
// peer has calls under way: it needs no bound.
type inbox struct {
	news Signal
	mu   struct {
		sync.Mutex
		waiting []any
		closed  bool
	}
}

func newInbox(r Runtime) *inbox { return &inbox{news: r.Signal()} }

// post hands e over. false says that nobody will take it.
func (b *inbox) post(e any) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.closed {
		return false
	}
	b.mu.waiting = append(b.mu.waiting, e)
	b.news.Set()
	return true
}

// next returns the next event; nil when there was none until a time, or until ctx ended.
func (b *inbox) next(ctx context.Context, r Runtime, until time.Duration) any {
	for {
		if e := b.take(); e != nil {
			return e
		}
		if ctx.Err() != nil || r.Now() >= until {
			return nil
		}
		b.news.Wait(ctx, until)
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

// close returns the events that nobody will take.
func (b *inbox) close() []any {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.closed = true
	return b.mu.waiting
}
