package handoff

import (
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// The backoff doubles with each failure from MinBackoff to MaxBackoff. Jitter shortens it by up to half.
const (
	MinBackoff = 20 * time.Millisecond
	MaxBackoff = 2 * time.Second
)

// MaxRest caps the backoff between two freezes, during which clients are served.
const MaxRest = 10 * time.Minute

// stepper holds the state, input and effects of one call of Step.
type stepper struct {
	s   State
	in  Input
	out []Effect
}

// Step applies an input to a state, and returns the new state and the effects to perform. It ignores results that do
// not belong to the work in flight.
func Step(s State, in Input) (State, []Effect) {
	c := &stepper{s: s, in: in}
	switch e := in.Event.(type) {
	case Prepared:
		c.prepared(e)
	case Progressed:
		if s.Phase == Frozen && e.Handoff == s.Handoff && e.Step > s.Step {
			c.s.Step, c.s.LastProgress = e.Step, in.Now
		}
	case Aborted:
		if s.Phase == Frozen && e.Handoff == s.Handoff {
			c.s.Aborted, c.s.Why = true, e.Cause
			c.idle()
		}
	case Restarted:
		if s.Phase == Frozen {
			c.retried()
			c.idle()
		}
	case BytesRead:
		if s.Phase == Frozen {
			c.s.LastProgress = max(s.LastProgress, in.Now)
		}
	case Ticked:
		c.idle()
	case Hinted:
		c.s.Hinted = true
		c.idle()
	case GrantSeen:
		c.s.MayHaveGrant = true
		if s.Phase == Marked {
			c.idle()
		}
	case MovedAway:
		c.s.Away = true
		c.idle()
	case Fence:
		c.fence()
	case Registered:
		c.s.Registered = true
		c.s.RetryAt = in.Now
		c.idle()
	default:
		c.result(e)
	}
	return c.s, c.out
}

func (c *stepper) emit(e Effect) { c.out = append(c.out, e) }

// work enters a phase and starts its work.
func (c *stepper) work(p Phase) {
	c.s.Phase, c.s.InFlight = p, true
	if p == Marked || p == Frozen || p == Fenced {
		// The work of these phases reads the move, which covers all hints so far. A hint that arrives while the read is
		// in flight needs another read.
		c.s.Hinted = false
	}
	if p == Marked {
		c.s.MayHaveGrant = false
	}
	c.emit(Work{})
}

func (c *stepper) refuse(message string) {
	if c.s.Wanted {
		c.s.Wanted = false
		c.emit(Refuse{Message: message})
	}
}

// prepared handles a PrepareHandoff call. Concurrent calls share one response.
func (c *stepper) prepared(e Prepared) {
	s := &c.s
	s.Wanted, s.TTL = true, e.TTL
	switch s.Phase {
	case Marked:
		if c.in.Now < s.RestUntil {
			s.Wanted = false
			c.emit(Refuse{Later: true,
				Message: fmt.Sprintf("%d freezes failed; the next is in %d s, so that clients are served meanwhile: %s",
					s.Futile, (s.RestUntil-c.in.Now+time.Second-1)/time.Second, s.Why)})
			return
		}
		if s.Nonce == (cluster.Nonce{}) || s.Incarnation != e.Incarnation {
			// An earlier nonce is reused while the outcome of its grant is unknown, so that the retry is idempotent.
			s.Nonce, s.Incarnation = e.Nonce, e.Incarnation
		}
		c.idle()
	case Granting, Freezing:
	case Frozen:
		c.retried()
		if c.expired() {
			c.refuse("the freeze has expired")
			c.idle()
			return
		}
		// The response was lost, or the destination restarted. Reuse the current freeze.
		s.Step, s.Wanted = 0, false
		c.emit(Answer{})
		c.idle()
	case Revoking, Thawing, Fenced, Redirecting, Flipped, Unmarking, Gone:
		c.refuse("no handoff while " + s.Phase.String())
	}
}

// retried handles a retry by the destination during a freeze. A retry repeats steps and reads that look like progress,
// so retries are accepted for only one TTL.
func (c *stepper) retried() {
	switch s := &c.s; {
	case s.RetriedAt == 0 && !c.expired():
		s.RetriedAt, s.LastProgress = c.in.Now, c.in.Now
	case s.RetriedAt != 0 && c.in.Now >= s.RetriedAt+s.TTL && !s.Aborted:
		s.Aborted, s.Why = true, "the destination kept failing and retrying"
	}
}

func (c *stepper) expired() bool { return c.s.Aborted || c.in.Now >= c.s.LastProgress+c.s.TTL }

// fence discards the previous incarnation's handoff. The coming registration revokes its grants.
func (c *stepper) fence() {
	s := &c.s
	switch s.Phase {
	case Redirecting, Flipped, Gone:
		return
	case Unmarking:
		// The move has ended and its marker may already be gone, so the end of Unmarking must lift this fence.
		s.Refenced = true
		return
	case Marked, Granting, Freezing, Frozen, Revoking, Thawing, Fenced:
	}
	s.Stale = s.InFlight
	s.Phase, s.Registered, s.Handoff, s.Nonce = Fenced, false, 0, cluster.Nonce{}
	s.Over, s.Hinted = false, false
	c.refuse("the node is registering again")
}

// idle starts the next work or timer, unless work is in flight.
func (c *stepper) idle() {
	s := &c.s
	if s.InFlight {
		return
	}
	if s.Away && s.Phase < Redirecting && s.Phase != Gone {
		c.refuse("the partition has moved")
		c.work(Redirecting)
		return
	}
	if c.in.Now < s.RetryAt {
		c.emit(Wait{Until: s.RetryAt})
		return
	}
	switch s.Phase {
	case Marked:
		switch {
		case s.Hinted:
			c.work(Marked)
		case s.Wanted:
			c.work(Granting)
		case s.MayHaveGrant:
			// A grant whose answer was lost must be revoked even if the destination never asks again, because the
			// leader cannot retarget a move that has a live grant.
			c.work(Marked)
		}
	case Frozen:
		c.frozenIdle()
	case Revoking:
		c.work(Revoking)
	case Thawing:
		c.work(Thawing)
	case Fenced:
		// Invariant I7: read the move only after the registration, which revokes the previous incarnation's grants.
		// After an earlier read, such a grant could still flip.
		if s.Registered {
			c.work(Fenced)
		}
	case Redirecting:
		c.work(Redirecting)
	case Unmarking:
		c.work(Unmarking)
	case Granting, Freezing, Flipped, Gone:
	}
}

func (c *stepper) frozenIdle() {
	s := &c.s
	switch {
	case c.expired():
		// Invariant I6: expiry only starts a revocation. It does not thaw.
		c.work(Revoking)
	case s.Hinted:
		c.work(Frozen)
	default:
		c.emit(Wait{Until: s.LastProgress + s.TTL})
	}
}

// result handles the result of a phase's work.
func (c *stepper) result(e Event) {
	s := &c.s
	if !s.InFlight {
		return
	}
	if s.Stale {
		// The work was started before a fence.
		s.InFlight, s.Stale = false, false
		c.idle()
		return
	}
	if !expected(s.Phase, e) {
		return
	}
	if r, ok := e.(Revoked); ok && r.Handoff != s.Handoff {
		// Invariant I6: only the revocation of the latest grant counts. Keep waiting for it.
		return
	}
	s.InFlight = false
	if f, ok := e.(Failed); ok {
		c.failed(f.Message)
		return
	}
	s.Failures, s.LastError = 0, ""
	switch e := e.(type) {
	case Granted:
		s.Handoff, s.BegunAt, s.Why = e.Handoff, c.in.Now, "the destination did not take over in time"
		c.work(Freezing)
	case GrantRefused:
		s.Phase, s.Nonce, s.LastError, s.Hinted = Marked, cluster.Nonce{}, e.Message, true
		if s.Wanted {
			s.Wanted = false
			c.emit(Refuse{Message: e.Message, Later: e.Held})
		}
		c.idle()
	case Froze:
		s.Aborted, s.RetriedAt = false, 0
		s.Phase, s.FrozenAt, s.LastProgress, s.Step = Frozen, e.Since, c.in.Now, 0
		if s.Wanted {
			s.Wanted = false
			c.emit(Answer{})
		}
		c.idle()
	case Revoked:
		c.thaw()
	case MoveRead:
		c.moveRead(e)
	case Succeeded:
		c.succeeded()
	}
}

// succeeded handles a Succeeded event.
func (c *stepper) succeeded() {
	s := &c.s
	switch s.Phase {
	case Thawing:
		c.thawed()
	case Redirecting:
		s.Phase = Flipped
	default: // Unmarking
		s.Phase = Gone
		if s.Refenced {
			s.Refenced, s.Handoff = false, FenceHandoff
			c.thaw()
		}
	}
}

// thaw accepts appends again, unless the partition has moved in the meantime.
func (c *stepper) thaw() {
	if c.s.Away {
		c.refuse("the partition has moved")
		c.work(Redirecting)
		return
	}
	c.work(Thawing)
}

// backOffFreezes backs off after a freeze that did not flip, so that clients are served. The first failure may be
// transient and is retried immediately. After the next, the backoff is 1, 3, 7, ... times the length of the freeze.
func (c *stepper) backOffFreezes() {
	s := &c.s
	if s.BegunAt == 0 {
		return
	}
	waited := c.in.Now - s.BegunAt
	s.RestUntil = c.in.Now + min(waited*time.Duration(1<<min(s.Futile, 12)-1), MaxRest)
	s.BegunAt, s.Futile = 0, s.Futile+1
}

func (c *stepper) thawed() {
	s := &c.s
	c.backOffFreezes()
	s.Phase, s.Handoff, s.Nonce = Marked, 0, cluster.Nonce{}
	if s.Over && !s.Away {
		c.work(Unmarking)
		return
	}
	c.idle()
}

func (c *stepper) moveRead(e MoveRead) {
	s := &c.s
	fenced := s.Phase == Fenced
	switch e.View {
	case ViewAway:
		c.refuse("the partition has moved")
		c.work(Redirecting)
	case ViewCancelled:
		c.refuse("the move is over")
		s.Over = true
		switch {
		case fenced:
			s.Handoff = FenceHandoff
			c.thaw()
		case s.Phase == Frozen, s.Phase == Revoking:
			c.thaw()
		default:
			c.work(Unmarking)
		}
	case ViewGranted:
		if s.Phase != Frozen {
			// The grant comes from a delayed request of this node and has no freeze. It cannot flip, because its nonce
			// was never sent, but it blocks the next grant.
			// A waiting request must start over, because the thaw clears its nonce.
			c.refuse("an earlier grant is being revoked")
			s.Handoff = e.Handoff
			c.work(Revoking)
			return
		}
		c.idle()
	case ViewCurrent:
		if fenced {
			s.Handoff = FenceHandoff
			c.thaw()
			return
		}
		c.idle()
	}
}

// failed handles failed work. Granting and Freezing are abandoned, which is safe. All other work is retried, so that a
// freeze always ends.
func (c *stepper) failed(message string) {
	s := &c.s
	s.Failures++
	s.LastError = message
	s.RetryAt = c.in.Now + c.backoff()
	switch s.Phase {
	case Granting:
		// The grant may still commit, but it cannot flip, because only this node knows the nonce. The nonce is reused
		// for the retry.
		s.Phase = Marked
		c.refuse(message)
		s.RetryAt = 0
	case Freezing:
		s.Why = message
		if s.Wanted {
			s.Wanted = false
			c.emit(Refuse{Message: message, FreezeFailed: true})
		}
		s.RetryAt = 0
		c.work(Revoking)
		return
	case Marked, Frozen:
		s.Hinted = true
	case Revoking, Thawing, Fenced, Redirecting, Unmarking, Flipped, Gone:
	}
	c.idle()
}

func (c *stepper) backoff() time.Duration {
	d := MaxBackoff
	if n := c.s.Failures; n < 8 {
		d = min(MinBackoff<<(max(n, 1)-1), MaxBackoff)
	}
	return d/2 + d/2*time.Duration(c.in.Jitter%1024)/1023
}

// expected reports whether e is a possible result of the phase's work.
func expected(p Phase, e Event) bool {
	for _, t := range Transitions {
		if t.From == p && t.Event == Name(e) {
			return true
		}
	}
	return false
}
