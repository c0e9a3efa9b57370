package transfer

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// pace limits what copies take. Who waits for his turn hears of a new limit at once: at a low one a turn may be minutes
// away.
type pace struct {
	limiter *rate.Limiter
	mu      sync.Mutex
	changed chan struct{} // closed by the next set
}

func newPace(l rate.Limit) *pace {
	return &pace{limiter: rate.NewLimiter(l, paceBurst), changed: make(chan struct{})}
}

func (p *pace) limit() rate.Limit { return p.limiter.Limit() }

// set replaces the limit.
func (p *pace) set(l rate.Limit) {
	old := p.limiter.Limit()
	if old == l {
		return
	}
	p.limiter.SetLimit(l)
	if old == rate.Inf {
		// A limit counts from now: what had gathered without one may be many seconds' worth.
		p.limiter.AllowN(time.Now(), p.limiter.Burst())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.changed)
	p.changed = make(chan struct{})
}

// wait returns when n bytes may be taken, at most bufferSize, or when ctx ends.
func (p *pace) wait(ctx context.Context, n int) error {
	for {
		p.mu.Lock()
		changed := p.changed
		p.mu.Unlock()
		turn := p.limiter.ReserveN(time.Now(), n)
		if turn.Delay() == 0 {
			return ctx.Err()
		}
		t := time.NewTimer(turn.Delay())
		select {
		case <-t.C:
			return nil
		case <-changed:
		case <-ctx.Done():
		}
		t.Stop()
		turn.Cancel()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}
