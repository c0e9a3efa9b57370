package transfer

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// ControlPlane is what a move asks of the controllers.
//
// An error that holds a *cluster.Error of a reason other than NO_LEADER, LIMIT and BUG is a definite
// refusal: the command was applied and changed nothing. Every other error means that the outcome is
// unknown: the command may be applied later (I8).
type ControlPlane interface {
	// GrantHandoff asks for the right to freeze, as the source of the move in its incarnation. The
	// same hash in the same incarnation is answered like the first time.
	GrantHandoff(ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
		incarnation cluster.Incarnation, hash cluster.NonceHash) (cluster.Handoff, error)
	// RevokeHandoff makes flips of a handoff impossible. A move that had ended already is left as it is: ended says
	// how.
	RevokeHandoff(ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
		handoff cluster.Handoff, reason string) (ended *cluster.Outcome, err error)
	// CompleteMove flips. Repeating it after success succeeds.
	CompleteMove(ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
		handoff cluster.Handoff, nonce cluster.Nonce) (cluster.Outcome, error)
	// ForceCompleteMove flips away from a dead source. Repeating it after success succeeds.
	ForceCompleteMove(ctx context.Context, req ForceRequest) (cluster.Outcome, error)
	// ReadMove is a linearizable read of a partition and of one move of it; move may be zero.
	ReadMove(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (MoveView, error)
	// ReportOpened says that this node owns and serves the partition. move and stats are zero and nil
	// without a move.
	ReportOpened(ctx context.Context, p cluster.PartitionID, epoch cluster.Epoch,
		move cluster.MoveID, stats *cluster.MoveStats) error
	// ReportReclaimed says that this node, the source, has nothing left of an ended move.
	ReportReclaimed(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) error
}

// ForceRequest asks for a promotion without a freeze.
type ForceRequest struct {
	Partition cluster.PartitionID
	MoveID    cluster.MoveID
	// SourceIncarnation is the one that the copy came from.
	SourceIncarnation cluster.Incarnation
	// StagedLEO is the exclusive end of the verified copy.
	StagedLEO cluster.Offset
	// ReadHWM is the highest high watermark that was read from the source.
	ReadHWM    cluster.Offset
	AcceptLoss bool
}

// MoveView is a linearizable read of a partition and of one move of it.
type MoveView struct {
	// Assignment is nil when the topic does not exist.
	Assignment *cluster.Assignment
	// Owner is the owner's record; nil with the assignment.
	Owner *cluster.Node
	// Current says that the move is the partition's present one.
	Current bool
	// Outcome is how the move ended; nil while it is current, and when it is forgotten.
	Outcome *cluster.Outcome
	// Revertible means that the move can be rolled back if the destination fails to start the service.
	Revertible bool
	// OwnerDamaged means that the owner reports its copy or its disk as failing.
	OwnerDamaged bool
}

// Forgotten says that the move is neither current nor recorded. It was cancelled, or was reclaimed, long ago.
func (v MoveView) Forgotten() bool { return !v.Current && v.Outcome == nil }

// Journal keeps small values under string keys, durably. The keys of this package begin with "move/"
// and "outbound/"; values are opaque. Safe for concurrent use.
type Journal interface {
	// Save sets a value; it is synced when Save returns nil.
	Save(key string, value []byte) error
	// Delete removes a key, if it is there. It need not be synced: what comes back is dealt with again.
	Delete(key string) error
	// Load returns every key with the prefix.
	Load(prefix string) (map[string][]byte, error)
}

// Producer puts salvaged records into a topic as new ones. They are durable when it returns nil.
type Producer interface {
	Produce(ctx context.Context, topic cluster.TopicID, records []store.Record) error
}
