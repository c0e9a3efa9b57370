package store

import (
	"context"
	"errors"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// ErrNotAuditable means that a move can never be audited, for example because its driver has no inventories or an
// older release installed the copy. Wrap it with the reason, which operators see. The source's copy is then reclaimed
// without an audit, so a read error must never be reported this way.
var ErrNotAuditable = errors.New("not audited")

// Mismatch is one difference that an audit found.
type Mismatch struct {
	// File is a path relative to the copy, or the name of an item in a driver's inventory.
	File string
	// Detail states how it differs, such as "missing on the destination".
	Detail string
}

// ArrivalAuditor is an optional interface of a PartitionStore whose copies change once they are served. The destination
// records what it started on, and the source compares its frozen copy with that record after the flip.
type ArrivalAuditor interface {
	// Arrival describes the active copy that the move installed, as it was before it was first opened. The result is
	// opaque and contains no secrets. It must be available from the installation on, also after a restart.
	Arrival(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) ([]byte, error)
	// AuditCopy compares the closed copy that the move took away with the destination's Arrival. It reads from disk
	// again, uses no cached digests, yields to clients and changes nothing. No mismatches mean that the audit passed.
	//
	// The copy is active or quarantined. AuditCopy must not delay its quarantine or deletion, or a move back to this
	// node. If one of those interferes, it returns an error instead of a mismatch, and is called again.
	AuditCopy(
		ctx context.Context, p cluster.PartitionID, id Identity, move cluster.MoveID, arrival []byte,
	) ([]Mismatch, error)
}
