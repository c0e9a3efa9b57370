package handoff

import (
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// FenceHandoff is the handoff number of the token with which a fenced copy is frozen.
const FenceHandoff = cluster.FenceHandoff

// Phase is the source's current step in a move.
type Phase uint8

// The phases, in their usual order. Each comment ends with the events that the phase's work can result in, besides
// Failed.
const (
	// Marked serves the partition with a durable outbound marker. It does a linearizable read of the move after a hint,
	// or if the watch shows a grant while no PrepareHandoff call is waiting. Result: MoveRead.
	Marked Phase = iota + 1
	// Granting requests permission to freeze, while still serving. Result: Granted or GrantRefused.
	Granting
	// Freezing freezes the copy under the grant and builds the final manifest. Result: Froze.
	Freezing
	// Frozen waits for the flip. The final manifest may have been sent. After a hint it reads the move. Result:
	// MoveRead.
	Frozen
	// Revoking revokes the handoff, while still frozen. Result: Revoked, or MoveRead if the move has already ended.
	Revoking
	// Thawing accepts appends again, once no flip is possible. Result: Succeeded.
	Thawing
	// Fenced keeps the copy frozen after the node has restarted or was declared dead. Once registered, it reads the
	// move. Result: MoveRead.
	Fenced
	// Redirecting closes the partition after its move has flipped. Result: Succeeded.
	Redirecting
	// Flipped keeps the stale copy until it is reclaimed or salvaged.
	Flipped
	// Unmarking removes the marker of a cancelled move. Result: Succeeded.
	Unmarking
	// Gone is the final phase.
	Gone
)

var phaseNames = [...]string{
	"", "marked", "granting", "freezing", "frozen", "revoking", "thawing", "fenced", "redirecting", "flipped",
	"unmarking", "gone",
}

func (p Phase) String() string {
	if int(p) < len(phaseNames) && p > 0 {
		return phaseNames[p]
	}
	return fmt.Sprintf("phase_%d", uint8(p))
}

// State is the source's complete state for one move. Only the marker's existence is durable: after a restart the state
// begins as Fenced.
type State struct {
	Phase Phase
	// InFlight means that the phase's work is running. Stale means that its result must be ignored.
	InFlight bool
	Stale    bool
	// Wanted means that a PrepareHandoff call is waiting for its response.
	Wanted bool
	// Nonce and Incarnation identify the requested grant. Handoff is the number of the committed one.
	Nonce       cluster.Nonce
	Incarnation cluster.Incarnation
	Handoff     cluster.Handoff
	// The freeze expires TTL after LastProgress. Step is the destination's latest progress counter.
	TTL          time.Duration
	LastProgress time.Duration
	FrozenAt     time.Duration
	Step         uint64
	// RetriedAt is when the destination first repeated its Begin or PrepareHandoff during the current freeze, or zero.
	RetriedAt time.Duration
	// Aborted expires the current freeze regardless of TTL.
	Aborted bool
	// BegunAt is when the current freeze began. It is zero without a freeze, and after a restart. Futile counts the
	// freezes that ended without a flip, and Why is the reason for the last one. New freezes are refused until
	// RestUntil.
	BegunAt   time.Duration
	Futile    uint32
	Why       string
	RestUntil time.Duration
	// Registered means that the node has registered since it was fenced.
	Registered bool
	// Hinted means that a linearizable read is due. Over means that a read showed the move as cancelled. Away means
	// that another node owns the partition.
	Hinted bool
	Over   bool
	Away   bool
	// MayHaveGrant means that the watch has shown a live grant since the last read in Marked began.
	MayHaveGrant bool
	// Refenced means that a Fence arrived during Unmarking.
	Refenced bool
	// RetryAt is when failed work is retried. Failures counts consecutive failures.
	RetryAt   time.Duration
	Failures  uint32
	LastError string
}

// New returns the state of a move whose marker has just become durable.
func New() State { return State{Phase: Marked} }

// Restored returns the state of a marker that was found after a restart. Invariant I7.
func Restored() State { return State{Phase: Fenced} }

// Holds reports whether appends must be refused.
func (s State) Holds() bool {
	switch s.Phase {
	case Freezing, Frozen, Revoking, Thawing, Fenced, Redirecting, Flipped:
		return true
	case Marked, Granting, Unmarking, Gone:
	}
	return false
}

// Input is an event, with the time and randomness that Step needs.
type Input struct {
	// Now is the monotonic time since an arbitrary start.
	Now time.Duration
	// Jitter is a random number from 0 to 1023 that spreads retries.
	Jitter uint32
	Event  Event
}

// Event is something that happened. Only this package implements it.
type Event interface{ event() string }

// Prepared is a PrepareHandoff call from the destination. Nonce is random, and is used if a new grant is requested.
type Prepared struct {
	Nonce       cluster.Nonce
	Incarnation cluster.Incarnation
	TTL         time.Duration
}

// Granted reports that the grant is committed.
type Granted struct{ Handoff cluster.Handoff }

// GrantRefused reports that the grant was definitely refused.
type GrantRefused struct {
	Message string
	// Held means that the move waits for an operator, so the destination should not ask again soon.
	Held bool
}

// Froze reports that the copy is frozen and the final manifest is ready. Since is when the freeze began.
type Froze struct{ Since time.Duration }

// Progressed is a KeepFrozen call: the destination's progress counter has reached Step.
type Progressed struct {
	Handoff cluster.Handoff
	Step    uint64
}

// Aborted reports that the destination has abandoned a handoff.
type Aborted struct {
	Handoff cluster.Handoff
	Cause   string
}

// Restarted is a Begin call: the destination has begun another attempt.
type Restarted struct{}

// BytesRead reports that the destination has read data.
type BytesRead struct{}

// Ticked reports that time has passed.
type Ticked struct{}

// Revoked reports that the handoff has not flipped and never will.
type Revoked struct{ Handoff cluster.Handoff }

// Hinted reports that the move may have ended, according to the destination or the watch.
type Hinted struct{}

// GrantSeen reports that a committed assignment has a live grant for the move.
type GrantSeen struct{}

// MovedAway reports that a committed assignment names another owner.
type MovedAway struct{}

// Fence reports that the node was declared dead and is registering again. The shell has already frozen the copy with
// FenceHandoff.
type Fence struct{}

// Registered reports that the current incarnation's session was accepted.
type Registered struct{}

// View summarizes a linearizable read of the move.
type View uint8

const (
	// ViewCurrent: the move is current, no grant is live, this node owns the partition.
	ViewCurrent View = iota + 1
	// ViewGranted: the same with a live grant.
	ViewGranted
	// ViewCancelled: the move is over and this node owns the partition.
	ViewCancelled
	// ViewAway: the move flipped, or another node owns the partition.
	ViewAway
)

// MoveRead is the result of a linearizable read. Handoff is the move's latest handoff number.
type MoveRead struct {
	View    View
	Handoff cluster.Handoff
}

// Succeeded reports that the phase's work finished and has no other result.
type Succeeded struct{}

// Failed reports that the phase's work failed, or that its outcome is unknown.
type Failed struct{ Message string }

func (Prepared) event() string     { return "Prepared" }
func (Granted) event() string      { return "Granted" }
func (GrantRefused) event() string { return "GrantRefused" }
func (Froze) event() string        { return "Froze" }
func (Progressed) event() string   { return "Progressed" }
func (Aborted) event() string      { return "Aborted" }
func (Restarted) event() string    { return "Restarted" }
func (BytesRead) event() string    { return "BytesRead" }
func (Ticked) event() string       { return "Ticked" }
func (Revoked) event() string      { return "Revoked" }
func (Hinted) event() string       { return "Hinted" }
func (GrantSeen) event() string    { return "GrantSeen" }
func (MovedAway) event() string    { return "MovedAway" }
func (Fence) event() string        { return "Fence" }
func (Registered) event() string   { return "Registered" }
func (MoveRead) event() string     { return "MoveRead" }
func (Succeeded) event() string    { return "Succeeded" }
func (Failed) event() string       { return "Failed" }

func Name(e Event) string { return e.event() }

// Effect is an action for the shell to perform, using the state that Step returned with it. Only this package
// implements it.
type Effect interface{ effect() string }

// Work starts the current phase's work. It results in exactly one event: the phase's result or Failed. At most one Work
// is in flight.
type Work struct{}

// Answer sends the final manifest to the waiting PrepareHandoff calls.
type Answer struct{}

// Refuse fails the waiting PrepareHandoff calls. Later means that retries will be refused for a while too.
type Refuse struct {
	Message string
	Later   bool
	// FreezeFailed means that the freeze was attempted, which may have stopped the service.
	FreezeFailed bool
}

// Wait schedules a Ticked event. It replaces any earlier Wait.
type Wait struct{ Until time.Duration }

func (Work) effect() string   { return "work" }
func (Answer) effect() string { return "answer" }
func (Refuse) effect() string { return "refuse" }
func (Wait) effect() string   { return "wait" }

func EffectName(e Effect) string { return e.effect() }
