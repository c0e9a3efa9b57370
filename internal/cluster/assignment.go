package cluster

import (
	"time"
)

// Assignment is the replicated record of one partition: who serves it and where it should end up.
type Assignment struct {
	Partition PartitionID
	Owner     NodeID
	// Target is empty when the partition is stable.
	Target NodeID
	Epoch  Epoch
	// OwnerEpoch is the epoch at which Owner became the owner. It identifies one ownership: receipts and
	// reports that name another one are stale.
	OwnerEpoch Epoch
	// MoveID is the move towards Target; zero when stable.
	MoveID MoveID
	// Handoff is the number of the latest grant of this move; Granted says whether it is live.
	Handoff   Handoff
	Granted   bool
	NonceHash NonceHash
	// GrantIncarnation is the source incarnation that the live grant belongs to.
	GrantIncarnation Incarnation
	// Opened says that Owner has reported the partition open since it became owner.
	Opened bool
	// Reason is why the planner or the operator set Target; empty when stable.
	Reason string
	// MoveStartedAt is the proposer's clock at SetTarget, for people.
	MoveStartedAt time.Time
	// MovedAt is the proposer's clock at the flip that made Owner the owner; zero when no move did.
	MovedAt time.Time
	// Unconfirmed says that the cluster was restored from a backup and it is not settled yet who owns the
	// partition: Owner is what the backup says. Nobody begins to serve it, and it does not move.
	Unconfirmed bool
	// Fresh is the identity with which Owner makes an empty copy in place of one that was given up for
	// lost; zero is the topic's id. It means nothing once the partition was opened or has moved.
	Fresh uint64
	// Directory is where the copy that Fresh names is already, on Owner's host: an operator has restored it from a
	// backup. Empty for one that is to be made.
	Directory string
	// Pinned keeps the planner from moving the partition. The pin survives changes of owner.
	Pinned bool
	// Failure is set after a destination failed to start the service, until an operator retries or cancels the move.
	Failure MoveFailure
}

// MoveFailure records a move whose destination could not start the partition's service after the flip.
type MoveFailure struct {
	MoveID      MoveID
	Source      NodeID
	Destination NodeID
	// Cause is the destination's error.
	Cause string
	// Stranded means that Destination still owns the partition, and keeps the service stopped while this is set.
	Stranded bool
}

// Failed reports whether a failed move awaits an operator. The planner does not move such a partition.
func (a Assignment) Failed() bool { return a.Failure.MoveID != 0 }

// Moving reports whether a move is current.
func (a Assignment) Moving() bool { return a.Target != "" }

// OutcomeKind says how a move ended.
type OutcomeKind uint8

// The values of OutcomeKind.
const (
	OutcomeFlipped OutcomeKind = iota + 1
	OutcomeForced
	OutcomeCancelled
)

// String returns "flipped", "forced" or "cancelled".
func (k OutcomeKind) String() string {
	switch k {
	case OutcomeFlipped:
		return "flipped"
	case OutcomeForced:
		return "forced"
	case OutcomeCancelled:
		return "cancelled"
	}
	return "unknown"
}

// Outcome is the replicated record of an ended move. It is kept until the source has reclaimed or
// salvaged its copy. A move that is neither current nor has an outcome was cancelled, or ended and
// was reclaimed.
type Outcome struct {
	Partition   PartitionID
	MoveID      MoveID
	Kind        OutcomeKind
	Source      NodeID
	Destination NodeID
	// Handoff is the handoff that flipped; zero if none did.
	Handoff Handoff
	// Epoch is the assignment's epoch after the move ended.
	Epoch Epoch
	// PromotedLEO is the log end offset that a forced promotion made the high watermark; it is zero
	// for the other kinds.
	PromotedLEO Offset
	// MissingAtMost is how many offsets an accepted loss may have cost.
	MissingAtMost uint64
	// Opened says that the destination has opened the partition.
	Opened bool
	// KeepOriginal is set if a failed start changed the destination's copy. Only the controllers use it.
	KeepOriginal bool
}

// Reverted reports whether the move flipped and was then rolled back to the source's original copy.
func (o Outcome) Reverted() bool { return o.Kind == OutcomeCancelled && o.Handoff != 0 }

// MoveStats is what the destination measured of a move.
type MoveStats struct {
	Bytes     Bytes
	Duration  time.Duration
	Freeze    time.Duration
	Passes    uint32
	Attempts  uint32
	Converged bool
	// FrozenReadBytes counts what was read from the source and re-read from the staged copy while
	// the source was frozen: the proof that a freeze costs the tail only.
	FrozenReadBytes Bytes
	// Downtime runs from the start of the final freeze until the destination serves. Zero means unknown.
	Downtime time.Duration
	// Warm means that the partition moved by replication instead of a file copy.
	Warm bool
}

// MoveRecord is one line of the bounded history of ended moves.
type MoveRecord struct {
	Partition   PartitionID
	MoveID      MoveID
	Kind        OutcomeKind
	Source      NodeID
	Destination NodeID
	Reason      string
	StartedAt   time.Time
	EndedAt     time.Time
	// Stats is zero until the destination reports it.
	Stats MoveStats
	// Audit is zero until the source reports it.
	Audit Audit
}

// MovePhase is where a running move stands. It is soft state, reported by the destination.
type MovePhase string

// The phases of a move, in their usual order.
const (
	// PhasePending: the target is set, the destination has not begun.
	PhasePending MovePhase = "pending"
	// PhaseCatchingUp: bytes are copied while the source accepts writes.
	PhaseCatchingUp MovePhase = "catching_up"
	// PhaseFrozen: the source is frozen; the fixed tail is drained and verified.
	PhaseFrozen MovePhase = "frozen"
	// PhaseFlipping: the copy is installed, the flip is proposed.
	PhaseFlipping MovePhase = "flipping"
	// PhaseOpening: the flip is committed, the destination opens the partition.
	PhaseOpening MovePhase = "opening"
	// PhaseWaiting: an attempt failed; the next one waits for its back-off, or for the source.
	PhaseWaiting MovePhase = "waiting"
	// PhaseBlocked: the move can't go on without something named in its last error.
	PhaseBlocked MovePhase = "blocked"
)

// Gate names what has to hold before a copy is promoted without its source.
type Gate string

// The gates that only a move's destination knows.
const (
	GateReached      Gate = "reached"      // the source answered in this move
	GateIncarnation  Gate = "incarnation"  // the copy is of the source's last life
	GateCompleteness Gate = "completeness" // the copy has all that the source had acknowledged
)

// MoveProgress is a running move as its destination reports it in heartbeats. Soft state.
type MoveProgress struct {
	Partition      PartitionID
	MoveID         MoveID
	Phase          MovePhase
	Done           Bytes
	Total          Bytes
	BytesPerSecond Bytes
	Lag            Bytes
	Passes         uint32
	Attempt        uint32
	Converged      bool
	NonConverged   bool
	LastError      string
	// Gate is what keeps the copy from being promoted while the source is dead; empty when nothing does.
	Gate Gate
	// FrozenFor is how long the source has been frozen for this move; zero unless it is.
	FrozenFor time.Duration
	// FreezeForecast is about how long the freeze will last that comes; zero when that is some milliseconds, or not
	// known.
	FreezeForecast time.Duration
	// Warm reports that the move uses the store's replication. FallbackReason explains why a store that could does not.
	Warm           bool
	FallbackReason string
}

// SetAside is a copy of a partition on a node that does not serve it.
type SetAside struct {
	Partition PartitionID
	Node      NodeID
	// Identity names the copy among those of its partition.
	Identity uint64
	Bytes    Bytes
	// Directory is where its files are on the node's host, and Since when they came there; zero when that is not known.
	Directory string
	Since     time.Time
	// Reason says how it came to lie there.
	Reason string
	// Kept says that it stays until somebody removes it; otherwise it goes by itself.
	Kept bool
}
