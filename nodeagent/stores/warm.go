package stores

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Replicating returns the store of p if it has preflight checks and warm moves, and nil otherwise.
func (s *Stores) Replicating(p cluster.PartitionID) (store.Replicating, error) {
	st, err := s.of(p)
	if _, none := st.(nothing); none {
		return nil, unknown(p)
	}
	replicating, _ := st.(store.Replicating)
	return replicating, err
}

// Topic returns what the node knows of a topic.
func (s *Stores) Topic(id cluster.TopicID) (cluster.Topic, bool) {
	if s.topic == nil {
		return cluster.Topic{}, false
	}
	return s.topic(id)
}
