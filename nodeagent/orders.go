package nodeagent

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
)

// orderRelay forwards operators' orders (promote, interrupt, retry) to inbound moves. It belongs to the session's
// goroutine.
type orderRelay struct {
	mover *transfer.Mover
	// previous identifies the orders of the previous heartbeat response.
	previous []uint64
}

// relay forwards the orders of a heartbeat response, and skips repeated ones.
func (r *orderRelay) relay(list []*planev1.MoveOrder) {
	repeated := r.previous
	r.previous = nil
	for _, o := range list {
		r.previous = append(r.previous, o.GetId())
		p, m := wire.PartitionFromProto(o.GetPartition()), cluster.MoveID(o.GetMoveId())
		switch {
		case o.GetId() != 0 && slices.Contains(repeated, o.GetId()):
		case o.GetPromote():
			r.mover.Promote(p, m, o.GetAcceptLoss())
		case o.GetInterrupt():
			r.mover.Interrupt(p, m)
		default:
			r.mover.Retry(p)
		}
	}
}
