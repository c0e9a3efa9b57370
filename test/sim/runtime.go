package sim

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/transfer"
)

// runtime implements transfer.Runtime for one life of a host, using procs instead of goroutines.
type runtime struct {
	life *life
	clk  clock
}

// Now implements transfer.Runtime.
func (r runtime) Now() time.Duration { return r.clk.now() }

// Go implements transfer.Runtime. It occasionally delays fn, to simulate a stalled process or disk.
func (r runtime) Go(ctx context.Context, fn func(context.Context)) context.CancelFunc {
	ctx, cancel := context.WithCancel(ctx)
	p := r.life.spawn(func(p *proc) {
		defer cancel()
		if p.w.permille(40) {
			p.sleep(p.w.between(0, 6*time.Second))
		}
		fn(context.WithValue(ctx, procKey{}, p))
	})
	return func() {
		if ctx.Err() == nil {
			cancel()
			p.interrupt()
		}
	}
}

// Timeout implements transfer.Runtime. It ignores the duration, because the simulated network times calls out.
func (r runtime) Timeout(ctx context.Context, _ time.Duration) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

// Signal implements transfer.Runtime.
func (r runtime) Signal() transfer.Signal { return &signal{clk: r.clk} }

type signal struct {
	clk  clock
	set  bool
	wake func(struct{})
}

// Set implements transfer.Signal.
func (s *signal) Set() {
	s.set = true
	if s.wake != nil {
		s.wake(struct{}{})
	}
}

// Wait implements transfer.Signal.
func (s *signal) Wait(ctx context.Context, until time.Duration) {
	if !s.set && ctx.Err() == nil {
		// Cap the wait; the caller rechecks after an early wake-up.
		await(procOf(ctx), s.clk.until(min(until, s.clk.now()+time.Hour)), func(wake func(struct{})) { s.wake = wake })
		s.wake = nil
	}
	s.set = false
}
