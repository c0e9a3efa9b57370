package stores

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// PlanForwarding returns the addresses that this host would forward after a service has left, and what must change
// first.
func (s *Stores) PlanForwarding(ctx context.Context, p cluster.PartitionID) (listen.Forwarding, error) {
	t, known := s.topic(p.Topic)
	if !known {
		return listen.Forwarding{}, cluster.Unavailable(cluster.CauseMetadataPending,
			"the topic of partition %s is not known here yet", p)
	}
	store, err := s.hosted(t.Store)
	if err != nil {
		return listen.Forwarding{}, err
	}
	return store.PlanForwarding(ctx, p)
}
