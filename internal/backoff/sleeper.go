package backoff

import (
	"context"
	"sync"
	"time"
)

// Sleeper is the pause of a periodic loop, which other goroutines can cut short. Its zero value is ready for use.
type Sleeper struct {
	once  sync.Once
	woken chan struct{}
}

func (s *Sleeper) channel() chan struct{} {
	s.once.Do(func() { s.woken = make(chan struct{}, 1) })
	return s.woken
}

// Wake ends the current Sleep or, if there is none, the next one. It does not block.
func (s *Sleeper) Wake() {
	select {
	case s.channel() <- struct{}{}:
	default:
	}
}

// Sleep waits for d or for Wake. It returns false if ctx ends first.
func (s *Sleeper) Sleep(ctx context.Context, d time.Duration) bool {
	if ctx.Value(sleepKey{}) != nil {
		return s.poll(ctx, d)
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	case <-s.channel():
	}
	return ctx.Err() == nil
}

// poll is Sleep in a simulation, whose tasks must not block on a channel.
func (s *Sleeper) poll(ctx context.Context, d time.Duration) bool {
	const interval = 250 * time.Millisecond
	for ; d > interval; d -= interval {
		if !Sleep(ctx, interval) {
			return false
		}
		select {
		case <-s.channel():
			return true
		default:
		}
	}
	return Sleep(ctx, d)
}
