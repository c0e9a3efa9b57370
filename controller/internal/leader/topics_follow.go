package leader

import (
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
)

// colocatedFollowers lists, by follower topic, the partitions that are on the same node as their parent.
func colocatedFollowers(r fsm.Reader) map[cluster.TopicID][]cluster.PartitionID {
	out := map[cluster.TopicID][]cluster.PartitionID{}
	for _, t := range r.Topics() {
		if !t.Follows {
			continue
		}
		for _, a := range r.TopicAssignments(t.ID) {
			parent, ok := r.Assignment(cluster.PartitionID{Topic: t.Parent, Index: a.Partition.Index})
			if ok && parent.Owner == a.Owner {
				out[t.ID] = append(out[t.ID], a.Partition)
			}
		}
	}
	return out
}

// parentOwners returns, by follower topic, the owners of its parent's partitions.
func parentOwners(r fsm.Reader) map[cluster.TopicID][]cluster.NodeID {
	out := map[cluster.TopicID][]cluster.NodeID{}
	for _, t := range r.Topics() {
		if !t.Follows {
			continue
		}
		for _, a := range r.TopicAssignments(t.Parent) {
			out[t.ID] = append(out[t.ID], a.Owner)
		}
	}
	return out
}

// checkFollowers fails if any node might let clients produce to a follower topic, because it runs an older version or
// has not reported. A partition can move to any node later.
func (s *TopicService) checkFollowers(w snapshot.State) error {
	for _, n := range w.Nodes {
		if n.Status != cluster.NodeAlive || !s.live.Session(n.ID).Has(feature.AgentFollowers) {
			return cluster.Blocked("node "+string(n.ID),
				"follower topics require support on all nodes: node %s is dead, silent, or runs an older version", n.ID)
		}
	}
	return nil
}
