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

// Config returns what the controller was made with.
func (c *Controller) Config() Config { return c.cfg }

func (c *Controller) now() time.Time { return c.cfg.Now() }

// lock takes work, or gives up when ctx ends: nothing was done then.
func (c *Controller) lock(ctx context.Context) error {
	select {
	case c.work <- struct{}{}:
		return nil
	case <-ctx.Done():
		return unavailable(cluster.CauseBusy, "controller %s is busy: %v", c.cfg.Name, ctx.Err())
	}
}

func (c *Controller) unlock() { <-c.work }

// lead takes work when this member is confirmed to lead; done gives it back. wrong is what was found wrong with the
// request, which ends it.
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

// wake asks for a round; it never blocks.
func (c *Controller) wake() {
	select {
	case c.kick <- struct{}{}:
	default:
	}
}

// Run leads whenever the member leads, until ctx ends or the backend stops. It returns nil when ctx ended,
// and the backend's error otherwise. When it returns, nothing of it runs any more.
func (c *Controller) Run(ctx context.Context) error {
	defer c.metrics.close()
	defer c.proposals.Wait()
	if c.cfg.Dial != nil {
		c.proposals.Go(func() { c.dialBack(ctx) })
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	var seen cluster.Revision // up to which changes were judged
	due := true               // a reason other than a change of the state
	for {
		// The channels before the state, so that nothing falls between.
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

// turn runs one round and returns when the next one is due at the latest.
func (c *Controller) turn(ctx context.Context) time.Duration {
	if c.ahead.Load() != nil {
		return c.cfg.SlowTick // nothing is decided any more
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

// matters says whether anything that planning depends on changed after *seen, and moves *seen on.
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

// relevant is false for grants and revocations of handoffs, which are most changes of a move.
func relevant(ch cluster.Change) bool {
	a, b := ch.Assignment, ch.Before
	return a == nil || b == nil || a.Owner != b.Owner || a.Target != b.Target || a.MoveID != b.MoveID ||
		a.Opened != b.Opened ||
		a.Failure != b.Failure || a.Unconfirmed != b.Unconfirmed
}
