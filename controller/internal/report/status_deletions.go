package report

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// checkDeletions reports the copies that a node keeps failing to delete.
func (s status) checkDeletions(n cluster.Node, r *planev1.HeartbeatRequest) {
	for _, failure := range Copies(r).GetFailedDeletions() {
		s.add(degraded, causeDeletionFailed, hostRemedy(n, failure),
			"node %s cannot delete an old copy, and keeps trying: %s", n.ID, failure.GetDetail()).Node = string(n.ID)
	}
}
