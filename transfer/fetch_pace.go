package transfer

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// pace limits the node's copy rate. Unlike rate.Limiter, it applies a new limit to callers that are already waiting,
// because at a low limit a wait can last minutes.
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
		// Drain the tokens that accumulated while there was no limit. They may be worth many seconds at the new rate.
		p.limiter.AllowN(time.Now(), p.limiter.Burst())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.changed)
	p.changed = make(chan struct{})
}

// wait blocks until n bytes may be copied or ctx ends. n must not exceed bufferSize.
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
