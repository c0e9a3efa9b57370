package transfer

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// ControlPlane is the part of the controllers' API that moves use.
//
// An error that wraps a *cluster.Error with a reason other than NO_LEADER, LIMIT or BUG is a definite refusal: the
// command was applied and changed nothing. Any other error means that the outcome is unknown, and the command may still
// be applied later (I8).
type ControlPlane interface {
	// GrantHandoff requests permission for the move's source, in the given incarnation, to freeze. It is idempotent for
	// the same hash and incarnation.
	GrantHandoff(ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
		incarnation cluster.Incarnation, hash cluster.NonceHash) (cluster.Handoff, error)
	// RevokeHandoff permanently prevents a handoff from flipping. If the move has already ended, it changes nothing and
	// returns the outcome.
	RevokeHandoff(ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
		handoff cluster.Handoff, reason string) (ended *cluster.Outcome, err error)
	// CompleteMove flips ownership to the target. It is idempotent.
	CompleteMove(ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
		handoff cluster.Handoff, nonce cluster.Nonce) (cluster.Outcome, error)
	// ForceCompleteMove flips ownership away from a dead source. It is idempotent.
	ForceCompleteMove(ctx context.Context, req ForceRequest) (cluster.Outcome, error)
	// ReadMove is a linearizable read of a partition and one of its moves. move may be zero.
	ReadMove(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (MoveView, error)
	// ReportOpened reports that this node owns and serves the partition. If the partition did not arrive by a move,
	// move is zero and stats is nil.
	ReportOpened(ctx context.Context, p cluster.PartitionID, epoch cluster.Epoch,
		move cluster.MoveID, stats *cluster.MoveStats) error
	// ReportReclaimed reports that this node, the source of an ended move, has finished cleaning up after it.
	ReportReclaimed(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) error
}

// ForceRequest requests a forced promotion: a flip without a freeze.
type ForceRequest struct {
	Partition cluster.PartitionID
	MoveID    cluster.MoveID
	// SourceIncarnation is the incarnation of the source from which the copy was made.
	SourceIncarnation cluster.Incarnation
	// StagedLEO is the exclusive end of the verified copy.
	StagedLEO cluster.Offset
	// ReadHWM is the highest high watermark that was read from the source.
	ReadHWM    cluster.Offset
	AcceptLoss bool
}

// MoveView is the state of a partition and one of its moves, as ReadMove returns it.
type MoveView struct {
	// Assignment is nil when the topic does not exist.
	Assignment *cluster.Assignment
	// Owner is the owner's node record. It is nil if Assignment is.
	Owner *cluster.Node
	// Current means that the move is in progress.
	Current bool
	// Outcome is how the move ended. It is nil while the move is current, and once it is forgotten.
	Outcome *cluster.Outcome
	// Revertible means that the move can be rolled back if the destination fails to start the service.
	Revertible bool
	// OwnerDamaged means that the owner cannot serve its copy, has a failing disk, or is of unknown health.
	OwnerDamaged bool
	// ReturnUnaudited means that adopted data has since moved back to the move's source, and that the audit of that
	// later move has not passed yet.
	ReturnUnaudited bool
}

// Forgotten reports whether the move is neither current nor recorded, because it was cancelled or reclaimed long ago.
func (v MoveView) Forgotten() bool { return !v.Current && v.Outcome == nil }

// Journal is a durable key-value store for small, opaque values. This package uses the prefixes "arrival/", "copied/",
// "departed/", "guard/", "move/", "outbound/" and "promoted/". A Journal must be safe for concurrent use.
type Journal interface {
	// Save sets a value. The value is durable when Save returns nil.
	Save(key string, value []byte) error
	// Delete removes a key if it exists. It need not sync, because an entry that reappears after a crash is handled
	// again.
	Delete(key string) error
	// Load returns all entries whose keys have the prefix.
	Load(prefix string) (map[string][]byte, error)
}

// Producer appends salvaged records to a topic as new records. They are durable when Produce returns nil.
type Producer interface {
	Produce(ctx context.Context, topic cluster.TopicID, records []store.Record) error
}
