package handoff

import (
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// FenceHandoff is the handoff number of the token with which a fenced copy is frozen.
const FenceHandoff = cluster.FenceHandoff

// Phase says what the source does for a move.
type Phase uint8

// The phases, in their usual order, each with the event in which its work ends if it does not fail.
const (
	// Marked: the outbound marker is durable; the partition is served. After a hint it reads the move, linearizable:
	// MoveRead.
	Marked Phase = iota + 1
	// Granting asks for the right to freeze; the partition is served: Granted, GrantRefused.
	Granting
	// Freezing freezes, with the grant, and makes the final manifest: Froze.
	Freezing
	// Frozen: the final manifest may be out. After a hint it reads the move: MoveRead.
	Frozen
	// Revoking makes flips of the handoff impossible; still frozen: Revoked, or MoveRead when the move had ended
	// already.
	Revoking
	// Thawing accepts appends again, which is safe: Succeeded.
	Thawing
	// Fenced: frozen after a restart or a verdict. Once registered it reads the move: MoveRead.
	Fenced
	// Redirecting closes the partition, whose move has flipped: Succeeded.
	Redirecting
	// Flipped: the copy is stale and waits for reclaim or salvage.
	Flipped
	// Unmarking removes the marker of a cancelled move: Succeeded.
	Unmarking
	// Gone: nothing is left to do.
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

// State is everything that decides what the source does next. None of it needs to be durable but that the
// marker exists: after a restart a state begins as Fenced.
type State struct {
	Phase Phase
	// InFlight says that the phase's work is being done; Stale that its result has become meaningless.
	InFlight bool
	Stale    bool
	// Wanted says that somebody waits for the answer to PrepareHandoff.
	Wanted bool
	// Nonce and Incarnation belong to the grant that was asked for, Handoff to the one that was given.
	Nonce       cluster.Nonce
	Incarnation cluster.Incarnation
	Handoff     cluster.Handoff
	// TTL is how long the freeze outlives LastProgress; Step is the destination's latest.
	TTL          time.Duration
	LastProgress time.Duration
	FrozenAt     time.Duration
	Step         uint64
	// Aborted expires the current freeze regardless of TTL.
	Aborted bool
	// BegunAt is when the present freeze was begun; zero when there is none, and after a restart. Futile counts the
	// freezes that ended without a flip, and Why is what ended the last one. The next is refused until RestUntil.
	BegunAt   time.Duration
	Futile    uint32
	Why       string
	RestUntil time.Duration
	// Registered says that the session that Fenced waits for is accepted.
	Registered bool
	// Hinted says that a linearizable read is due; Over that one said that the move was cancelled; Away
	// that the partition has moved.
	Hinted bool
	Over   bool
	Away   bool
	// Refenced says that a fence came while the marker of a cancelled move was being removed.
	Refenced bool
	// RetryAt is when the phase's work is repeated after a failure; Failures counts them in a row.
	RetryAt   time.Duration
	Failures  uint32
	LastError string
}

// New returns the state of a move whose marker has just become durable.
func New() State { return State{Phase: Marked} }

// Restored returns the state of a marker that was found after a restart. Invariant I7.
func Restored() State { return State{Phase: Fenced} }

// Holds says whether appends must be refused.
func (s State) Holds() bool {
	switch s.Phase {
	case Freezing, Frozen, Revoking, Thawing, Fenced, Redirecting, Flipped:
		return true
	case Marked, Granting, Unmarking, Gone:
	}
	return false
}

// Input is one call's worth of the outside world.
type Input struct {
	// Now is monotonic time since some start of the process.
	Now time.Duration
	// Jitter is a random number of 0 to 1023; it spreads retries.
	Jitter uint32
	Event  Event
}

// Event is a closed set: what happened.
type Event interface{ event() string }

// Prepared is a PrepareHandoff of the destination. Nonce is random and used if a grant is asked for.
type Prepared struct {
	Nonce       cluster.Nonce
	Incarnation cluster.Incarnation
	TTL         time.Duration
}

// Granted is the committed grant.
type Granted struct{ Handoff cluster.Handoff }

// GrantRefused is a definite refusal.
type GrantRefused struct{ Message string }

// Froze says that the copy is frozen and the final manifest is made. Appends have been refused since Since.
type Froze struct{ Since time.Duration }

// Progressed is a KeepFrozen: the destination has reached a step.
type Progressed struct {
	Handoff cluster.Handoff
	Step    uint64
}

// Aborted reports that the destination has abandoned a handoff.
type Aborted struct {
	Handoff cluster.Handoff
	Cause   string
}

// BytesRead says that the destination has read bytes.
type BytesRead struct{}

// Ticked says that time passed.
type Ticked struct{}

// Revoked says that no flip of the handoff can happen any more and that none has.
type Revoked struct{ Handoff cluster.Handoff }

// Hinted says that the move may be over: a notice of the destination, or the watch.
type Hinted struct{}

// MovedAway says that a committed assignment names another owner.
type MovedAway struct{}

// Fence freezes: the node was declared dead and is registering again. The shell has frozen the copy with
// FenceHandoff already.
type Fence struct{}

// Registered says that the session of the present incarnation is accepted.
type Registered struct{}

// View is what a linearizable read says.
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

// MoveRead is a linearizable read. Handoff is the latest number.
type MoveRead struct {
	View    View
	Handoff cluster.Handoff
}

// Succeeded says that the phase's work is done, of which there is nothing else to tell.
type Succeeded struct{}

// Failed says that the phase's work failed, or that its outcome is unknown.
type Failed struct{ Message string }

func (Prepared) event() string     { return "Prepared" }
func (Granted) event() string      { return "Granted" }
func (GrantRefused) event() string { return "GrantRefused" }
func (Froze) event() string        { return "Froze" }
func (Progressed) event() string   { return "Progressed" }
func (Aborted) event() string      { return "Aborted" }
func (BytesRead) event() string    { return "BytesRead" }
func (Ticked) event() string       { return "Ticked" }
func (Revoked) event() string      { return "Revoked" }
func (Hinted) event() string       { return "Hinted" }
func (MovedAway) event() string    { return "MovedAway" }
func (Fence) event() string        { return "Fence" }
func (Registered) event() string   { return "Registered" }
func (MoveRead) event() string     { return "MoveRead" }
func (Succeeded) event() string    { return "Succeeded" }
func (Failed) event() string       { return "Failed" }

func Name(e Event) string { return e.event() }

// Effect is a closed set: what the shell has to do. What it needs for it is in the state that Step returned with it.
type Effect interface{ effect() string }

// Work does what the phase says. It ends in exactly one event, the phase's own or Failed, and never are two in flight
// together.
type Work struct{}

// Answer sends the final manifest to whoever waits for it.
type Answer struct{}

// Refuse tells whoever waits that there is no handoff now; Later, that there is none for some time.
type Refuse struct {
	Message string
	Later   bool
	// FreezeFailed means that the freeze was attempted, which may have stopped the service.
	FreezeFailed bool
}

// Wait asks for Ticked at a time; it replaces an earlier Wait.
type Wait struct{ Until time.Duration }

func (Work) effect() string   { return "work" }
func (Answer) effect() string { return "answer" }
func (Refuse) effect() string { return "refuse" }
func (Wait) effect() string   { return "wait" }

func EffectName(e Effect) string { return e.effect() }
