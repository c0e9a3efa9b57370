package controller

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/metric/noop"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/liveness"
)

// Controller is one controller's part in leading. See the package comment.
type Controller struct {
	cfg     Config
	backend consensus.Backend
	machine *fsm.Machine
	log     *zap.Logger
	metrics *instruments
	kick    chan struct{} // one pending reason to plan
	dial    chan struct{} // one pending reason to look whom to dial

	// work serializes rounds, placements, drains, settings and membership changes, so that each decides
	// on a state that the others do not change under it. It is a mutex that gives up with its caller.
	work  chan struct{}
	board board // with work
	live  *liveness.Tracker
	plans planState
	ahead atomic.Pointer[witness] // set when the controllers' directories were put back to an earlier time

	// refillEnd is closed when the current refill window ends. It is nil outside a window.
	refillEnd atomic.Pointer[chan struct{}]

	// proposals counts the goroutines that propose moves, and those that dial; Run waits for them.
	proposals sync.WaitGroup
}

// New returns a controller that does nothing until Run is called; its other methods work at once. It does
// not own backend and machine. cfg must be valid. The logger may be nil.
func New(cfg Config, backend consensus.Backend, machine *fsm.Machine, logger *zap.Logger) *Controller {
	if logger == nil {
		logger = zap.NewNop()
	}
	if cfg.Meter == nil {
		cfg.Meter = noop.Meter{}
	}
	c := &Controller{cfg: cfg, backend: backend, machine: machine, log: logger, kick: make(chan struct{},
		1), dial: make(chan struct{}, 1), work: make(chan struct{}, 1)}
	c.live = liveness.NewTracker(liveness.Config{
		LeaseTTL: cfg.LeaseTTL, DeadAfter: cfg.DeadAfter, DialBack: cfg.Dial != nil,
	}, machine)
	c.metrics = newInstruments(c)
	return c
}

// Config returns the controller's configuration.
func (c *Controller) Config() Config { return c.cfg }

func (c *Controller) now() time.Time { return c.cfg.Now() }

// lock acquires the leader lock, or fails if ctx ends first.
func (c *Controller) lock(ctx context.Context) error {
	select {
	case c.work <- struct{}{}:
		return nil
	case <-ctx.Done():
		return unavailable(cluster.CauseBusy, "controller %s is busy: %v", c.cfg.Name, ctx.Err())
	}
}

func (c *Controller) unlock() { <-c.work }

// lead acquires the leader lock and confirms leadership. done releases the lock. invalid holds the results of request
// validation: the first error among them is returned immediately.
func (c *Controller) lead(ctx context.Context, wrong ...error) (done func(), err error) {
	if err := cmp.Or(wrong...); err != nil {
		return nil, err
	}
	if err := c.lock(ctx); err != nil {
		return nil, err
	}
	if err := c.Confirm(ctx); err != nil {
		c.unlock()
		return nil, err
	}
	return c.unlock, nil
}

// wake requests a round. It never blocks.
func (c *Controller) wake() {
	select {
	case c.kick <- struct{}{}:
	default:
	}
}

// Run runs the leader loop whenever this member leads. It returns nil when ctx ends, and the backend's error when the
// backend stops. It waits for all of its goroutines.
func (c *Controller) Run(ctx context.Context) error {
	defer c.metrics.close()
	defer c.proposals.Wait()
	if c.cfg.Dial != nil {
		c.proposals.Go(func() { c.dialBack(ctx) })
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	var seen cluster.Revision // last revision checked for relevant changes
	due := true               // whether a round is due even if the state is unchanged
	for {
		// Get the channels before reading the state, so that no change is missed.
		changed, updated := c.backend.Changed(), c.machine.Updated()
		wait := c.cfg.SlowTick
		if c.backend.Status().IsLeader() {
			if matters := c.matters(&seen); due || matters {
				wait = c.turn(ctx)
				if matters && c.plans.result().Waiting > 0 {
					c.refillWindow(ctx, min(wait, maxRefillWindow), changed, &seen)
					c.wake()
					updated = nil // the next round is due in any case
				}
			}
		}
		timer.Reset(wait)
		due = true
		select {
		case <-ctx.Done():
			return nil
		case <-c.backend.Done():
			return c.backend.Err()
		case <-changed:
		case <-c.kick:
		case <-timer.C:
		case <-updated:
			due = false
		}
	}
}

// runRound runs one round, logs its error, and returns the longest time to wait for the next.
func (c *Controller) turn(ctx context.Context) time.Duration {
	if c.ahead.Load() != nil {
		return c.cfg.SlowTick // the state was rolled back: make no more decisions
	}
	next, err := c.Round(ctx)
	if err == nil || ctx.Err() != nil {
		return next
	}
	if cluster.ReasonOf(err) == cluster.ReasonNoLeader {
		c.log.Debug("round ended: not the leader", zap.Error(err))
	} else {
		c.log.Warn("reconciliation failed, retrying", zap.Error(err))
	}
	return min(c.cfg.SlowTick, retryAfter)
}

// planInputsChanged reports whether a revision after *seen affects planning, and advances *seen.
func (c *Controller) matters(seen *cluster.Revision) bool {
	now := fsm.Get(c.machine, fsm.Reader.Revision)
	if now == *seen {
		return false
	}
	const limit = 1000
	changes, err := c.machine.Changes(*seen, limit)
	*seen = now
	return err != nil || len(changes) == limit || slices.ContainsFunc(changes, func(rc cluster.RevisionChanges) bool {
		return slices.ContainsFunc(rc.Changes, relevant)
	})
}

// affectsPlan is false for grants and revocations of handoffs, which make up most changes during a move.
func relevant(ch cluster.Change) bool {
	a, b := ch.Assignment, ch.Before
	return a == nil || b == nil || a.Owner != b.Owner || a.Target != b.Target || a.MoveID != b.MoveID ||
		a.Opened != b.Opened ||
		a.Failure != b.Failure || a.Unconfirmed != b.Unconfirmed
}
