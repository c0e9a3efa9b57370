package leader

import (
	"context"
	"slices"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// GetKnownOwners returns the owners in this controller's own state. It needs no quorum, because the caller relies only
// on an owner being newer than the one that it knows, and every applied entry was committed.
func (s *AgentService) GetKnownOwners(
	_ context.Context, req *planev1.GetKnownOwnersRequest,
) (*planev1.GetKnownOwnersResponse, error) {
	res, origin := &planev1.GetKnownOwnersResponse{}, cluster.ClusterID(req.GetOriginClusterId())
	if origin != s.cfg.ClusterID && !slices.Contains(s.restored().Predecessors, origin) {
		return res, nil
	}
	s.machine.Read(func(r fsm.Reader) {
		for _, p := range req.GetPartitions() {
			if a, ok := r.Assignment(wire.PartitionFromProto(p)); ok && !a.Unconfirmed {
				res.Owners = append(res.Owners,
					&planev1.KnownOwner{Partition: p, NodeId: string(a.Owner), Epoch: uint64(a.Epoch)})
			}
		}
	})
	return res, nil
}
