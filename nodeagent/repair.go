package nodeagent

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Reconcile checks a partition again immediately, without waiting for its retry delay.
func (a *Agent) Reconcile(p cluster.PartitionID) { a.rec.touch(p) }

// ConfirmOpened reports whether a linearizable read shows that this node owns a partition and has opened it before.
func (a *Agent) ConfirmOpened(ctx context.Context, p cluster.PartitionID) bool {
	v, err := a.control.ReadMove(ctx, p, 0)
	as := v.Assignment
	return err == nil && as != nil && as.Owner == a.cfg.NodeID && as.Opened && !as.Unconfirmed
}
