package fsm

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Released API that only other modules use.

// RemovalBlocker is one reason why a node cannot be removed.
type RemovalBlocker = cluster.Blocker

// Inbound returns the number of moves that target a node.
func (r Reader) Inbound(id cluster.NodeID) int { return r.st.inbound[id] }

// Claimants returns the nodes that have reported a copy of an unconfirmed partition, sorted.
func (r Reader) Claimants(p cluster.PartitionID) []cluster.NodeID {
	var nodes []cluster.NodeID
	for _, c := range r.st.claimsOf(p) {
		nodes = append(nodes, cluster.NodeID(c.GetNodeId()))
	}
	return slices.Compact(nodes)
}
