package transfer

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Holder keeps some old copies beyond the grace period, and gives them up when their disk space is needed. It is safe
// for concurrent use.
type Holder interface {
	// Hold returns how much longer a source's copy is kept. If the hold was cut short, evicted says why.
	Hold(c store.Copy) (left time.Duration, evicted string)
	// Reclaimable returns how much space MakeRoom can free for a move of p to this node.
	Reclaimable(p cluster.PartitionID) cluster.Bytes
	// MakeRoom ends as many holds as a move of p needs to add bytes. It waits briefly if they do not fit yet.
	MakeRoom(ctx context.Context, p cluster.PartitionID, bytes cluster.Bytes)
}

// makeRoom is checkFreeSpace for a move that is about to copy: it first gives up held copies.
func (m *Mover) makeRoom(ctx context.Context, p cluster.PartitionID, missing cluster.Bytes) error {
	if m.cfg.Holder != nil && missing > 0 {
		m.cfg.Holder.MakeRoom(ctx, p, missing+m.reservedBytes(p))
	}
	return m.checkFreeSpace(p, missing)
}

// netOfReclaimable returns the free space that a move of p needs, less the space that evicting held copies can free.
func (m *Mover) netOfReclaimable(p cluster.PartitionID, bytes cluster.Bytes) cluster.Bytes {
	if m.cfg.Holder == nil {
		return bytes
	}
	return bytes - min(bytes, m.cfg.Holder.Reclaimable(p))
}
