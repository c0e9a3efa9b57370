package extension

import (
	"context"
	"errors"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// LogKeeper extends the store of the built-in log. With it a node finds out whether the owner has a copy's records, and
// keeps them if it does not.
type LogKeeper interface {
	// ScanCopy calls fn for each readable record in a range of a copy that is not served, until fn fails. The record's
	// key and value are valid only during the call.
	ScanCopy(
		ctx context.Context, p cluster.PartitionID, id store.Identity, records cluster.OffsetRange,
		fn func(store.Record) error,
	) error
	// Expired reports whether a record of a time in Unix milliseconds is older than age, by the store's own clock.
	Expired(recordTime int64, age time.Duration) bool
	// QuarantineStaged durably quarantines a move's staged copy, which must be closed. If running is set, the move
	// continues, so the copy gets another identity. It succeeds if there is no such copy.
	QuarantineStaged(ctx context.Context, p cluster.PartitionID, move cluster.MoveID, running bool) error
}

// StandbyTender extends store.Replicating.
type StandbyTender interface {
	// TendStandby is store.Replicating.Standby, except that it deletes nothing. If a new standby is needed and the move
	// already has a staged copy, it returns ErrStagedCopyExists.
	TendStandby(
		ctx context.Context, p cluster.PartitionID, move cluster.MoveID, from store.Upstream,
	) (store.StandbyStatus, error)
}

// ErrStagedCopyExists means that a move's staged copy has to be deleted before a new standby can take its place.
var ErrStagedCopyExists = errors.New("the move's earlier copy is in the way")
