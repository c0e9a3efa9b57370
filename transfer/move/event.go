package move

import (
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Input is an event, with the time, randomness and settings that Step needs.
type Input struct {
	// Now is the monotonic time since an arbitrary start.
	Now time.Duration
	// Jitter is a random number from 0 to 1023 that spreads retries.
	Jitter uint32
	// Settings are the cluster's current settings.
	Settings cluster.Settings
	// Held means that the move must not freeze before an operator requests its cutover.
	Held bool
	// Pacing means that passes can be slowed down to protect clients. See State.Unpaced.
	Pacing bool
	// Service means that the partition is not a log, so its copy cannot be promoted.
	Service bool
	// Received counts the bytes that have arrived since Started. While it is zero, only Copied events are counted.
	Received cluster.Bytes
	Event    Event
}

// Event is something that happened. Only this package implements it.
type Event interface{ event() string }

// Started is the first event of a new or decoded state, and describes the disk. Installed means that this move's copy
// is active with a pending marker, whose handoff is Handoff. Confirmed means that it is active without one.
type Started struct {
	Installed bool
	Confirmed bool
	Handoff   cluster.Handoff
	// Unchecked means that the store may not have accepted the installed copy, so no flip may be requested for it.
	Unchecked bool
}

// Ticked reports that time has passed.
type Ticked struct{}

// SourceSeen carries the source's node record. It is sent after Started and whenever the record changes.
type SourceSeen struct {
	Dead        bool
	Incarnation cluster.Incarnation
	// HWM is the partition's last known high watermark when the source was declared dead, or zero. Unreported
	// means that the leader had no report then.
	HWM        cluster.Offset
	Unreported bool
	// Maintenance means that the source is in maintenance, which prevents a promotion.
	Maintenance bool
}

// Hinted reports that the watch no longer shows the move as current.
type Hinted struct{}

// Retried ends a backoff or a rest, at an operator's request or after a change that may unblock the move.
type Retried struct {
	// Automatic means that no operator asked, so a halted move stays halted.
	Automatic bool
}

// PromoteAsked is an operator's request to promote the copy now, because the source is dead. With AcceptLoss, an
// incomplete copy is promoted too.
type PromoteAsked struct{ AcceptLoss bool }

// Begun is the source's response to Begin.
type Begun struct {
	Incarnation cluster.Incarnation
	Measured
	// Warm means that this attempt uses replication.
	Warm bool
}

// Measured is the result of comparing the source's manifest with the staged copy.
type Measured struct {
	Total   cluster.Bytes
	Missing cluster.Bytes
	// Unconfirmed counts sealed files that are not yet synced and compared.
	Unconfirmed int
	HWM         cluster.Offset
	Meta        []byte
	// Rewrites means that files change in place, so that later passes may copy the same ranges again.
	Rewrites bool
	// Skipped means that the last pass left most of its bytes, because their files were replaced at the source.
	Skipped bool
}

// Copied reports that everything in the manifest is staged. The pass read Bytes from the source in Elapsed.
type Copied struct {
	Bytes   cluster.Bytes
	Elapsed time.Duration
}

// FreezeGranted reports that the source is frozen and has sent the final manifest.
type FreezeGranted struct {
	Incarnation cluster.Incarnation
	Handoff     cluster.Handoff
	Nonce       cluster.Nonce
	HWM         cluster.Offset
	FrozenFor   time.Duration
	Revertible  bool
	Meta        []byte
}

// Verified reports that the copy is synced and matches the manifest. Read is how many bytes had to be re-read.
type Verified struct{ Read cluster.Bytes }

// FlipAnswered reports that the move has flipped to this node, possibly by a forced promotion.
type FlipAnswered struct {
	Epoch  cluster.Epoch
	Forced bool
}

// FlipRefused reports that this handoff can never flip. Ended means that the whole move has ended without flipping to
// this node.
type FlipRefused struct {
	Message string
	Ended   bool
	// Outage is as in Failed.
	Outage bool
}

// Promotable reports that the staged copy was finalized without its source, and ends at LEO.
type Promotable struct{ LEO cluster.Offset }

// MoveRead is the result of a linearizable read of the move.
type MoveRead struct {
	// Current means that the move is still in progress.
	Current bool
	// Mine means that the move made this node the owner. Epoch and Forced are then as in FlipAnswered.
	Mine   bool
	Epoch  cluster.Epoch
	Forced bool
	// Opened means that the partition is known to have been opened after the flip.
	Opened bool
	// OwnerDead means that the owner was declared dead, so the staged data may be the last copy.
	OwnerDead bool
}

// Succeeded reports that the phase's work finished and has no other result.
type Succeeded struct{}

// Failed reports that the phase's work failed, or that its outcome is unknown. The work may be partly done.
type Failed struct {
	Message string
	// Remedy is the operator's action that resolves the failure. A failure that only needs a retry has no remedy.
	Remedy cluster.Remedy
	// Blocked means that retrying is useless until something else changes, such as the free disk space.
	Blocked bool
	// Hint means that the move may have ended, so it must be read again.
	Hint bool
	// Gone means that this move's copy is no longer the active one.
	Gone bool
	// Outage means that a service was stopped for this attempt, and that the failure is likely to recur.
	Outage bool
	// Standby means that the initial copy or the start of a standby failed, although its source was reachable.
	Standby bool
	// Abandoned means that the flip was rolled back or superseded, so the copy must not be opened.
	Abandoned bool
}

func (Started) event() string       { return "Started" }
func (Ticked) event() string        { return "Ticked" }
func (SourceSeen) event() string    { return "SourceSeen" }
func (Hinted) event() string        { return "Hinted" }
func (Retried) event() string       { return "Retried" }
func (PromoteAsked) event() string  { return "PromoteAsked" }
func (Begun) event() string         { return "Begun" }
func (Measured) event() string      { return "Measured" }
func (Copied) event() string        { return "Copied" }
func (FreezeGranted) event() string { return "FreezeGranted" }
func (Verified) event() string      { return "Verified" }
func (FlipAnswered) event() string  { return "FlipAnswered" }
func (FlipRefused) event() string   { return "FlipRefused" }
func (Promotable) event() string    { return "Promotable" }
func (MoveRead) event() string      { return "MoveRead" }
func (Succeeded) event() string     { return "Succeeded" }
func (Failed) event() string        { return "Failed" }

func Name(e Event) string { return e.event() }
