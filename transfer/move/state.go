package move

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Phase says what the destination works on, or waits for.
type Phase uint8

// The phases, in their usual order, each with the event in which its work ends if it does not fail. The values are
// persisted: only ever add at the end.
const (
	// Waiting: nothing is in flight; RetryAt says when the next attempt begins.
	Waiting Phase = iota + 1
	// Beginning opens the move at the source, and measures what is missing: Begun.
	Beginning
	// Measuring asks for the source's manifest: Measured.
	Measuring
	// Copying copies what the manifest lists, and compares sealed files: Copied.
	Copying
	// Preparing asks the source for the freeze: FreezeGranted.
	Preparing
	// CopyingTail copies what the final manifest lists: Copied.
	CopyingTail
	// Verifying finalizes the staged copy, and proves it: Verified.
	Verifying
	// Installing renames the staged copy to its place, pending its flip: Succeeded.
	Installing
	// Flipping sends CompleteMove, which may have been sent before: FlipAnswered, FlipRefused. Invariant I5: it follows
	// Installing alone, or the installed copy that a restart finds on disk.
	Flipping
	// Revoking makes the flip of an installed copy impossible whose nonce is lost: FlipAnswered, FlipRefused.
	Revoking
	// RollingBack takes a copy back to staging whose flip is definitely refused: Succeeded.
	RollingBack
	// Promoting finalizes the staged copy without its source, which is dead: Promotable.
	Promoting
	// PromoteInstalling installs the promoted copy: Succeeded.
	PromoteInstalling
	// ForceFlipping sends ForceCompleteMove, which may have been sent before: FlipAnswered, FlipRefused.
	ForceFlipping
	// Confirming removes the pending marker of a copy that has flipped: Succeeded.
	Confirming
	// Opening serves the partition: Succeeded.
	Opening
	// Reporting tells the control plane and the source: Succeeded.
	Reporting
	// Querying reads the move, linearizable: MoveRead.
	Querying
	// Dropping removes the staging of a move that is over without this node: Succeeded.
	Dropping
	// Done: nothing is left to do.
	Done
)

var phaseNames = [...]string{
	"", "waiting", "beginning", "measuring", "copying", "preparing", "copying_tail", "verifying", "installing",
	"flipping", "revoking", "rolling_back", "promoting", "promote_installing", "force_flipping",
	"confirming", "opening", "reporting", "querying", "dropping", "done",
}

func (p Phase) String() string {
	if int(p) < len(phaseNames) && p > 0 {
		return phaseNames[p]
	}
	return fmt.Sprintf("phase_%d", uint8(p))
}

// Shown returns the phase as operators see it.
func (s State) Shown() cluster.MovePhase {
	switch s.Phase {
	case Confirming, Opening, Reporting, Done:
		if s.Blocked {
			return cluster.PhaseBlocked
		}
		return cluster.PhaseOpening
	case Beginning, Measuring, Copying:
		return cluster.PhaseCatchingUp
	case Preparing, CopyingTail, Verifying:
		return cluster.PhaseFrozen
	case Installing, Flipping, Revoking, RollingBack, Promoting, PromoteInstalling, ForceFlipping:
		return cluster.PhaseFlipping
	case Waiting, Querying, Dropping:
	}
	switch {
	case s.Blocked:
		return cluster.PhaseBlocked
	case s.LastError == "" && !s.Reached:
		return cluster.PhasePending
	}
	return cluster.PhaseWaiting
}

// Gate is what keeps the copy from being promoted, the source being dead; empty when nothing does.
func (s State) Gate() cluster.Gate {
	switch {
	case !s.SourceDead || !s.Blocked:
	case !s.Reached:
		return cluster.GateReached
	case s.SourceIncarnation != s.DeadIncarnation:
		return cluster.GateIncarnation
	case s.ForceRefused == s.SourceIncarnation:
		return cluster.GateCompleteness
	}
	return ""
}

// State is everything that decides what a move does next. Fields with a json name are journaled.
type State struct {
	Partition cluster.PartitionID `json:"partition"`
	MoveID    cluster.MoveID      `json:"move_id"`
	Source    cluster.NodeID      `json:"source"`
	Phase     Phase               `json:"phase"`

	// Reached says that the source answered Begin in this move; SourceIncarnation is the latest that did.
	Reached           bool                `json:"reached,omitempty"`
	SourceIncarnation cluster.Incarnation `json:"source_incarnation,omitempty"`
	// ReadHWM is the highest high watermark that was read from the source.
	ReadHWM cluster.Offset `json:"read_hwm,omitempty"`
	// Meta is what the shell needs of the latest manifest for a promotion without the source. Opaque.
	Meta []byte `json:"meta,omitempty"`
	// Handoff and Nonce are the token of the latest final manifest.
	Handoff cluster.Handoff `json:"handoff,omitempty"`
	Nonce   cluster.Nonce   `json:"nonce,omitempty"`
	// ForcedLEO is what ForceCompleteMove names; the request is repeated unchanged.
	ForcedLEO cluster.Offset `json:"forced_leo,omitempty"`
	// ForceRefused is the incarnation for which a promotion was refused for good.
	ForceRefused cluster.Incarnation `json:"force_refused,omitempty"`
	// PromoteAsked says that an operator asked for the promotion; AcceptLoss that it may lose records.
	PromoteAsked bool `json:"promote_asked,omitempty"`
	AcceptLoss   bool `json:"accept_loss,omitempty"`
	// Forced says that the outcome was a forced one; Epoch is the assignment's after it.
	Forced bool          `json:"forced,omitempty"`
	Epoch  cluster.Epoch `json:"epoch,omitempty"`
	// Revertible means that the source can take the partition back after the flip.
	Revertible bool `json:"revertible,omitempty"`
	// Outages counts the failed attempts that stopped a service, and OutageCause is the latest error. See MaxOutages.
	Outages     uint32 `json:"outages,omitempty"`
	OutageCause string `json:"outage_cause,omitempty"`
	// Stats are summed up over attempts and restarts.
	Stats cluster.MoveStats `json:"stats"`

	// InFlight says that the phase's work is being done. RetryAt is when the next is due if none is.
	InFlight bool          `json:"-"`
	RetryAt  time.Duration `json:"-"`
	// Failures counts failures in a row, for the back-off.
	Failures uint32 `json:"-"`
	// Hinted says that the watch no longer has the move as current: a linearizable read is due.
	Hinted bool `json:"-"`
	// Placed says that the active place holds this move's copy, pending or not.
	Placed bool `json:"-"`
	// Confirmed says that the copy in the place was found without its pending marker: the move had flipped
	// to this node before.
	Confirmed bool `json:"-"`
	// Ended says that an answer said definitely that the move is over without this node.
	Ended bool `json:"-"`
	// StartedAt and FrozenAt are monotonic; FrozenFor is what the source had been frozen at FrozenAt.
	StartedAt time.Duration `json:"-"`
	FrozenAt  time.Duration `json:"-"`
	FrozenFor time.Duration `json:"-"`
	// PreparingAt is when the freeze was requested.
	PreparingAt time.Duration `json:"-"`
	// Passes, Stalls, Missing and Bandwidth (bytes per second) belong to the present catch-up.
	Passes    uint32        `json:"-"`
	Stalls    uint32        `json:"-"`
	Missing   cluster.Bytes `json:"-"`
	Total     cluster.Bytes `json:"-"`
	Bandwidth cluster.Bytes `json:"-"`
	// NonConverged says that the freeze was asked for without a small tail.
	NonConverged bool `json:"-"`
	// SourceDead, DeadIncarnation, DeadHWM and DeadSince repeat the verdict on the source.
	SourceDead      bool                `json:"-"`
	DeadIncarnation cluster.Incarnation `json:"-"`
	DeadHWM         cluster.Offset      `json:"-"`
	DeadSince       time.Duration       `json:"-"`
	// Reaching says that the present passes ask a source that was declared dead for what it still
	// serves; ReachTried that this was done since the verdict.
	Reaching   bool `json:"-"`
	ReachTried bool `json:"-"`
	// Blocked and LastError are shown to operators.
	Blocked   bool   `json:"-"`
	LastError string `json:"-"`
}

// New returns the state of a move that has just been seen. Its first input is Started.
func New(p cluster.PartitionID, id cluster.MoveID, source cluster.NodeID) State {
	return State{Partition: p, MoveID: id, Source: source, Phase: Waiting}
}

// FormatVersion is the first byte of an encoded state. Version 1: JSON follows.
const FormatVersion = 1

// Encode returns the journal form of the durable fields.
func (s State) Encode() ([]byte, error) {
	b, err := json.Marshal(s)
	if err != nil {
		return nil, fmt.Errorf("encode state of move %d of %s: %w", s.MoveID, s.Partition, err)
	}
	return append([]byte{FormatVersion}, b...), nil
}

// Decode reads what Encode wrote. Its first input is Started.
func Decode(b []byte) (State, error) {
	if len(b) == 0 || b[0] != FormatVersion {
		return State{}, cluster.Errorf(cluster.ReasonCorrupt, "move journal: unknown format")
	}
	var s State
	if err := json.Unmarshal(b[1:], &s); err != nil {
		return State{}, cluster.Errorf(cluster.ReasonCorrupt, "move journal: %v", err)
	}
	if s.Phase < Waiting || s.Phase > Done || s.MoveID == 0 {
		return State{}, cluster.Errorf(cluster.ReasonCorrupt, "move journal: phase %d, move %d", s.Phase, s.MoveID)
	}
	return s, nil
}
