package cluster

import (
	"strconv"
	"strings"
	"time"
)

// Assignment is the replicated record of a partition's owner, target and current move.
type Assignment struct {
	Partition PartitionID
	Owner     NodeID
	// Target is the node that is to become the owner. It is empty unless the partition is moving.
	Target NodeID
	// TargetDirectory is the path on Target's host that receives the data. If it is empty, the store chooses one.
	TargetDirectory string
	Epoch           Epoch
	// OwnerEpoch is the epoch at which Owner became the owner. It identifies one ownership, so receipts and reports
	// with another value are stale.
	OwnerEpoch Epoch
	// MoveID identifies the move to Target. It is zero without a move.
	MoveID MoveID
	// Handoff is the number of this move's latest grant. Granted means that this grant has not been revoked.
	Handoff   Handoff
	Granted   bool
	NonceHash NonceHash
	// GrantIncarnation is the source incarnation that the live grant belongs to.
	GrantIncarnation Incarnation
	// Opened means that Owner has reported the partition open since it became the owner.
	Opened bool
	// Reason is why the planner or the operator set Target. It is empty without a move.
	Reason string
	// MoveStartedAt is when Target was set, by the proposer's clock. It is informational.
	MoveStartedAt time.Time
	// MovedAt is when Owner became the owner, by the proposer's clock. It is zero if the partition has never moved.
	MovedAt time.Time
	// Unconfirmed means that the owner has not been established since the controllers were restored from a backup.
	// Owner is then the backup's value. No node starts serving the partition, and it does not move.
	Unconfirmed bool
	// Fresh is the identity of the new copy that Owner creates to replace a lost one. Zero means the topic's id. It is
	// irrelevant once the partition has been opened or has moved.
	Fresh uint64
	// HistorySince is the revision at which the partition was last recreated or replaced, or an operator chose its
	// copy after a restore. A flip keeps it. It is zero below feature level 5; use BrokeAfter.
	HistorySince Revision
	// Directory is a path on Owner's host with the files of the Fresh copy, which an operator has imported, or
	// restored from a backup. If it is empty, the copy starts empty.
	Directory string
	// Pinned keeps the planner from moving the partition. The pin survives changes of owner.
	Pinned bool
	// Home is the evacuated node that the partition returns to. It is set from the start of the evacuation's move until
	// that node serves the partition again, or an operator places the partition elsewhere.
	Home NodeID
	// HomePath is where a service's data was on Home's host.
	HomePath HomePath
	// CutoverHeld means that the move is granted no handoff until an operator requests its cutover.
	CutoverHeld bool
	// ManualCutover means that an operator started a move with a manual cutover. Until a move flips or an operator
	// cancels it, every move that replaces it is held too.
	ManualCutover bool
	// Failure is set after a destination failed to start the service, until an operator retries or cancels the move.
	Failure MoveFailure
}

// HomePath is the original location of an evacuated service's data, which the source reports in the handoff request.
// The value is zero for a log, and if the source or the feature level was too old.
type HomePath struct {
	// Directory is empty for the store's own directory. Disk is the mount point of the disk that had the data.
	Directory, Disk string
}

// DirectoryOn returns the default directory of a move to target: the original path if an evacuated service is
// returning, and otherwise the directory of the partition's topic t.
func (a Assignment) DirectoryOn(target NodeID, t Topic) string {
	if a.Returns(target, a.HomePath.Directory) {
		return a.HomePath.Directory
	}
	return t.Directory
}

// Returns reports whether a move to dir on target puts an evacuated service back where it was.
func (a Assignment) Returns(target NodeID, dir string) bool {
	return a.HomePath != HomePath{} && target == a.Home && dir == a.HomePath.Directory
}

// MoveFailure records a move whose destination could not start the partition's service after the flip.
type MoveFailure struct {
	MoveID      MoveID
	Source      NodeID
	Destination NodeID
	// Directory is the move's Assignment.TargetDirectory.
	Directory string
	// Cause is the destination's error.
	Cause string
	// Stranded means that Destination still owns the partition, and keeps the service stopped while this is set.
	Stranded bool
	// Untruncated means that the failed start changed files, but truncated none. It is false before feature level 6.
	Untruncated bool
}

// HeldField is the Field of the error that refuses a handoff of a held move.
const HeldField = "cutover"

// Failed reports whether a failed move awaits an operator. The planner does not move such a partition.
func (a Assignment) Failed() bool { return a.Failure.MoveID != 0 }

// BrokeAfter reports whether the partition's history has broken since a move began, so that the owner's data need not
// descend from the copy that the move read. Below feature level 5, a later flip hides the break.
func (a Assignment) BrokeAfter(move MoveID) bool {
	return max(uint64(a.HistorySince), a.Fresh) > uint64(move)
}

// Moving reports whether a move is current.
func (a Assignment) Moving() bool { return a.Target != "" }

// Prepared reports whether an operator has started the current move and has yet to request its cutover. Such a move
// outlasts an outage of its destination.
func (a Assignment) Prepared() bool { return a.CutoverHeld && a.Origin() == ByOperator }

// OutcomeKind is how a move ended.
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

// Outcome is the replicated record of an ended move. It stays until the source has reclaimed or salvaged its copy. A
// move that is not current and has no outcome was either cancelled or already reclaimed.
type Outcome struct {
	Partition   PartitionID
	MoveID      MoveID
	Kind        OutcomeKind
	Source      NodeID
	Destination NodeID
	// Directory is the Assignment.TargetDirectory of a move that flipped.
	Directory string
	// Handoff is the handoff that flipped; zero if none did.
	Handoff Handoff
	// Epoch is the assignment's epoch after the move ended.
	Epoch Epoch
	// PromotedLEO is the log end offset that a forced promotion made the high watermark; it is zero
	// for the other kinds.
	PromotedLEO Offset
	// MissingAtMost counts the acknowledged records that a forced promotion is known to lack. Despite its released
	// name it is a lower bound: the source may have acknowledged more after its last report.
	MissingAtMost uint64
	// Opened means that the destination has opened the partition.
	Opened bool
	// KeepOriginal is set if a failed start changed the destination's copy. Only the controllers use it.
	KeepOriginal bool
	// ManualCutover is the assignment's value before the flip, which a rollback restores. Only the controllers use it.
	ManualCutover bool
}

// Reverted reports whether the move flipped and was then rolled back to the source's original copy.
func (o Outcome) Reverted() bool { return o.Kind == OutcomeCancelled && o.Handoff != 0 }

// MoveStats holds the destination's measurements of a move.
type MoveStats struct {
	Bytes     Bytes
	Duration  time.Duration
	Freeze    time.Duration
	Passes    uint32
	Attempts  uint32
	Converged bool
	// FrozenReadBytes counts the bytes that the destination fetched during the freeze, and read back to verify the
	// copy. The count excludes the source's search for changes, and the audit.
	FrozenReadBytes Bytes
	// Downtime runs from the start of the final freeze until the destination serves. Zero means unknown.
	Downtime time.Duration
	// Warm means that the partition moved by replication instead of a file copy.
	Warm bool
	// StopWarning describes what went wrong when the source stopped the service. It is normally empty.
	StopWarning string `json:",omitempty"`
}

// MoveRecord is an entry in the bounded history of ended moves.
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
	// RolledBack means that the move flipped and was undone after a failed start. Kind is then OutcomeCancelled.
	RolledBack bool
	// Audit is zero until the source reports it.
	Audit Audit
	// MissingAtLeast is the Outcome.MissingAtMost of a forced promotion.
	MissingAtLeast uint64
	// DownSince is the start of the final freeze of a move whose destination failed to start the service.
	DownSince time.Time
}

// OperatorReason is the reason of a move that an operator has started.
const OperatorReason = "operator"

// DrainReason returns the reason of a move that the planner starts to drain a node.
func DrainReason(from NodeID) string { return "drain " + string(from) }

// ReliefPrefix starts the reason of a move that frees space on a full disk.
const ReliefPrefix = "relief: "

// Origin identifies the initiator of a move. Only the move's reason is stored, so OperatorReason and ReliefPrefix never
// change.
type Origin uint8

// The values of Origin. ByPlanner covers all of the planner's moves except disk relief.
const (
	ByPlanner Origin = iota
	ByOperator
	ByRelief
)

// OriginOf decodes the stored reason of a move.
func OriginOf(reason string) Origin {
	switch {
	case reason == OperatorReason:
		return ByOperator
	case strings.HasPrefix(reason, ReliefPrefix):
		return ByRelief
	}
	return ByPlanner
}

// Origin returns the initiator of the current move.
func (a Assignment) Origin() Origin { return OriginOf(a.Reason) }

// MovePhase is the phase of a running move, as shown to operators. The phase comes from the destination's reports, and
// is not replicated.
type MovePhase string

// The phases of a move, in their usual order.
const (
	// PhasePending: the target is set, but the destination has not started.
	PhasePending MovePhase = "pending"
	// PhaseCatchingUp: bytes are copied while the source accepts writes.
	PhaseCatchingUp MovePhase = "catching_up"
	// PhaseReady: the copy stays up to date, and the freeze waits for an operator.
	PhaseReady MovePhase = "ready"
	// PhaseFrozen: the source is frozen while the tail is copied and verified.
	PhaseFrozen MovePhase = "frozen"
	// PhaseFlipping: the copy is installed and the flip is requested.
	PhaseFlipping MovePhase = "flipping"
	// PhaseOpening: the flip is committed and the destination is opening the partition.
	PhaseOpening MovePhase = "opening"
	// PhaseWaiting: an attempt failed, and the next is waiting for its backoff or for the source.
	PhaseWaiting MovePhase = "waiting"
	// PhaseBlocked: the move cannot continue until the problem in its last error is fixed.
	PhaseBlocked MovePhase = "blocked"
)

// MoveProgress is the progress of a running move, which its destination reports in heartbeats. It is not replicated.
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
	// Remedy is the action that resolves LastError. Errors that an automatic retry resolves have no remedy.
	Remedy Remedy
	// Gate is the unmet condition that prevents a forced promotion while the source is dead, if any.
	Gate Gate
	// FrozenFor is how long the source has been frozen for this move, or zero if it is not frozen.
	FrozenFor time.Duration
	// FreezeForecast estimates the length of the coming freeze. Zero means a few milliseconds, or unknown.
	FreezeForecast time.Duration
	// Warm reports that the move uses the store's replication. FallbackReason explains why a store that could does not.
	Warm           bool
	FallbackReason string
}

// SetAside is a retained copy: a copy of a partition that its node does not serve.
type SetAside struct {
	Partition PartitionID
	Node      NodeID
	// Identity distinguishes the copy from the partition's other copies.
	Identity uint64
	Bytes    Bytes
	// Directory is the copy's path on the node's host, and Since is when it was moved there. Both are zero if unknown.
	Directory string
	Since     time.Time
	// Reason explains why the copy is retained.
	Reason string
	// Kept means that the copy stays until an operator discards it. Otherwise it is deleted automatically.
	Kept bool
}

// PromotionLoss describes what a forced promotion has lost, given the records that it is known to lack. There is no
// upper bound, because the source may have acknowledged more after its last report.
func PromotionLoss(known uint64) string {
	switch known {
	case 0:
		return "an unknown number of records, possibly none"
	case 1:
		return "at least 1 record"
	}
	return "at least " + strconv.FormatUint(known, 10) + " records"
}
