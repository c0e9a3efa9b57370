package store

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Plan is the result of a move's preflight checks.
type Plan struct {
	// Warm selects the store's own replication instead of a file copy.
	Warm bool
	// Reason explains why a store that supports warm moves uses a file copy.
	Reason string
	// Pause is how long clients are expected to wait.
	Pause time.Duration
	// Blockers prevent the move.
	Blockers []string
	// Notes list the third parties that the move affects or waits for.
	Notes []string
}

// Offer is the source's assessment of a move.
type Offer struct {
	Plan
	// Fallback is the plan if the destination cannot run a standby.
	Fallback Plan
	// Bytes is the approximate size of the copy.
	Bytes cluster.Bytes
	// Spec is opaque data for the destination. It may contain secrets and is never logged or stored.
	Spec []byte
	// Replaced is the latest move that preceded a replacement of the partition's files, or zero. The destination must
	// not confirm its copy to the holders of copies from that move or earlier ones.
	Replaced cluster.MoveID
}

// Replication is the state of the source of a warm move.
type Replication struct {
	// Position counts bytes of the replication stream.
	Position uint64
	// History identifies the lineage of Position. It is set once the source is frozen.
	History string
	// Spec is opaque data for the destination. It may contain secrets and is never logged or stored.
	Spec []byte
}

// Upstream connects a standby to its source.
type Upstream struct {
	// Spec is the result of StartReplication.
	Spec []byte
	// Dial opens a stream to the source's DialSource.
	Dial func(context.Context) (net.Conn, error)
}

// ErrStandbyLost is wrapped by the error of Standby if the next call starts a new standby.
var ErrStandbyLost = errors.New("must be rebuilt")

// StandbyStatus is the progress of a standby.
type StandbyStatus struct {
	// Ready reports that the initial copy is complete and that the standby is streaming.
	Ready    bool
	Position uint64
}

// Replicating is an optional interface of a PartitionStore that has preflight checks and warm moves.
//
// A standby is the staged copy of a move, so Copies and DropStaging apply to it. Stage stops the standby and reuses the
// files. An installed standby is a pending copy like any other, which Open promotes.
type Replicating interface {
	PartitionStore

	// Offer runs the source's checks and changes nothing. move is zero in a dry run. The result is nil if the
	// partition is already stopped, in which case the move copies files.
	Offer(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (*Offer, error)
	// StartReplication prepares the source for the move's standby. Freezes of that move are warm from then on.
	StartReplication(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (spec []byte, err error)
	// StopReplication undoes the StartReplication of this move or an earlier one. The store retries if it fails.
	StopReplication(p cluster.PartitionID, move cluster.MoveID) error
	// Replication returns the source's position, which is final during a freeze. It is nil if the move is not warm.
	Replication(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (*Replication, error)
	// DialSource opens a replication stream.
	DialSource(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (net.Conn, error)
	// PrepareCutover does work that shortens the freeze.
	PrepareCutover(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) error

	// Preflight runs the destination's checks and combines them with the offer. It changes nothing.
	Preflight(ctx context.Context, p cluster.PartitionID, offer Offer) (Plan, error)
	// Standby starts or resumes the move's standby and reports its progress. The active place must be free.
	Standby(ctx context.Context, p cluster.PartitionID, move cluster.MoveID, from Upstream) (StandbyStatus, error)
	// ProveStandby returns once the standby durably holds the final position (I5).
	ProveStandby(ctx context.Context, p cluster.PartitionID, move cluster.MoveID, final Replication) error
	// InstallStandby makes a proven standby the active copy, pending its flip.
	InstallStandby(p cluster.PartitionID, pending Pending) error
}

// Placing is an optional interface of a Replicating store whose moves can put a copy at a path that an operator chose.
type Placing interface {
	// PreflightAt is Preflight for a move to dir, regardless of the assignment. An empty dir lets the store choose.
	PreflightAt(ctx context.Context, p cluster.PartitionID, offer Offer, dir string) (Plan, error)
	// CheckDirectory returns a BLOCKED error if dir cannot receive a copy. It changes nothing.
	CheckDirectory(p cluster.PartitionID, dir string) error
	// ManagedDirectory returns the path that the store chooses.
	ManagedDirectory(p cluster.PartitionID) string
}
