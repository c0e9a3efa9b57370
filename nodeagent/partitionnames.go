package nodeagent

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/errtext"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// namePartitions replaces the IDs by which a store's error refers to partitions. The caller must not hold a.mu.
func (a *Agent) namePartitions(p cluster.PartitionID, message string) string {
	return errtext.Names(func(id cluster.TopicID) string {
		if id != p.Topic {
			return "" // it may already be the name of a topic
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.mu.view.Topics[id].Name
	}).ReplaceIDs(message)
}

// nameProblems applies namePartitions to the errors of partitions that a heartbeat quotes.
func (a *Agent) nameProblems(req *planev1.HeartbeatRequest) {
	for _, p := range slices.Concat(req.GetHealth().GetProblems(), req.GetHealth().GetWarnings()) {
		if p.GetPartition() != nil {
			p.Detail = a.namePartitions(wire.PartitionFromProto(p.GetPartition()), p.Detail)
		}
	}
	for _, p := range req.GetAudits().GetProblems() {
		p.Detail = a.namePartitions(wire.PartitionFromProto(p.GetPartition()), p.Detail)
	}
}
