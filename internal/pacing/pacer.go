// Package pacing limits the rate of a node's background work, such as copies, audits and deletion. The goal is to keep
// client latency close to the latency without background work.
//
// law.go is the control law, a pure function. A Pacer feeds the latencies from Signals into the law, and delays the
// callers of Wait. A Job is work for which the delay can be lifted. The package does not decide when to lift a delay,
// and does not enforce copy_rate_per_node.
package pacing

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	// Interval is the shortest time between two steps of the control law.
	Interval = 100 * time.Millisecond
	// maxLatencies bounds the memory of one window.
	maxLatencies = 4096
	// minCallerRate is guaranteed to each caller, in bytes per second, so that none times out however many there are.
	minCallerRate = 2 << 20
	// maxCredit makes up for sleeps that end late. maxDebt bounds the effect of work that exceeded the limit.
	maxCredit = 2 * time.Millisecond
	maxDebt   = 500 * time.Millisecond
)

// Pacer paces the background work of one node. It has no goroutine, and is safe for concurrent use. A nil Pacer never
// delays.
type Pacer struct {
	mu       sync.Mutex
	disabled bool
	signals  []*Signal
	// The current window began at windowStart, and work is its number of bytes.
	windowStart time.Time
	work        int64
	lastWork    time.Time
	// due is when the work so far will have been paid for, at dueRate bytes per second.
	due     time.Time
	dueRate float64
}

// New returns a Pacer without signals.
func New() *Pacer { return &Pacer{windowStart: time.Now()} }

// SetDisabled turns pacing off or on. Latencies are still recorded while it is off.
func (p *Pacer) SetDisabled(disabled bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.disabled = disabled
}

// Disabled reports whether pacing is off.
func (p *Pacer) Disabled() bool {
	if p == nil {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.disabled
}

// Yields reports whether background work is currently rate-limited in favor of active clients.
func (p *Pacer) Yields() bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	_, present := p.limit(time.Now())
	return present
}

// Working reports whether there was background work in the last second.
func (p *Pacer) Working() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.lastWork) < time.Second
}

// Wait blocks until n bytes may be read or written, or ctx ends.
func (p *Pacer) Wait(ctx context.Context, n int) error {
	if delay := p.reserve(n); delay > 0 {
		backoff.Sleep(ctx, delay)
	}
	return ctx.Err()
}

// reserve accounts for n bytes of work, and returns how long it has to wait.
func (p *Pacer) reserve(n int) time.Duration {
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.advance(now)
	p.work += int64(n)
	p.lastWork = now
	limit, _ := p.limit(now)
	if math.IsInf(limit, 1) {
		return 0
	}
	delay := min(max(p.due.Sub(now), -maxCredit), maxDebt)
	if delay > 0 && p.dueRate == MinRate {
		// The debt is repaid at the new limit. Otherwise a moment at MinRate would stall the work for maxDebt.
		delay = time.Duration(float64(delay) * p.dueRate / limit)
	}
	p.due, p.dueRate = now.Add(delay+timeFor(n, limit)), limit
	return min(delay, timeFor(n, minCallerRate))
}

func timeFor(n int, rate float64) time.Duration {
	return time.Duration(float64(n) / rate * float64(time.Second))
}

// limit returns the lowest limit among the signals whose clients are present, and whether there is one.
func (p *Pacer) limit(now time.Time) (limit float64, present bool) {
	limit = math.Inf(1)
	for _, s := range p.signals {
		if !p.disabled && (s.inFlight > 0 || now.Sub(s.lastEnded) < s.law.Horizon) {
			limit, present = min(limit, s.law.limit(s.state)), true
		}
	}
	return limit, present
}

// advance steps the control law if the current window is over.
func (p *Pacer) advance(now time.Time) {
	elapsed := now.Sub(p.windowStart)
	if elapsed < Interval {
		return
	}
	for _, s := range p.signals {
		s.state = s.law.step(s.state, window{elapsed: elapsed, work: p.work, latencies: s.latencies})
		if p.disabled {
			s.state.rate = s.law.Initial
		}
		s.latencies = s.latencies[:0]
	}
	p.windowStart, p.work = now, 0
}

// Signal is a source of latencies, with its own baseline. A nil Signal records nothing.
type Signal struct {
	pacer *Pacer
	law   Law

	// Guarded by pacer.mu.
	state     state
	latencies []time.Duration
	inFlight  int
	lastEnded time.Time
}

// NewSignal adds a source of latencies.
func (p *Pacer) NewSignal(law Law) *Signal {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &Signal{pacer: p, law: law, state: law.start()}
	p.signals = append(p.signals, s)
	return s
}

// Begin marks the start of an operation. The caller must pass the result to End.
func (s *Signal) Begin() (began time.Time) {
	if s == nil {
		return began
	}
	s.pacer.mu.Lock()
	defer s.pacer.mu.Unlock()
	s.inFlight++
	return time.Now()
}

// End records the latency of an operation.
func (s *Signal) End(began time.Time) {
	if s == nil {
		return
	}
	s.pacer.mu.Lock()
	defer s.pacer.mu.Unlock()
	s.inFlight--
	s.lastEnded = time.Now()
	if len(s.latencies) < maxLatencies {
		s.latencies = append(s.latencies, s.lastEnded.Sub(began))
	}
	s.pacer.advance(s.lastEnded)
}
