package stores

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// PlanForwarding returns the addresses that this host would forward after a service has left, and what must change
// first.
func (s *Stores) PlanForwarding(ctx context.Context, p cluster.PartitionID) (addresses, obstacles []string, err error) {
	t, known := s.topic(p.Topic)
	if !known {
		return nil, nil, cluster.Unavailable(cluster.CauseMetadataPending,
			"the topic of partition %s is not known here yet", p)
	}
	store, err := s.hosted(t.Store)
	if err != nil {
		return nil, nil, err
	}
	return store.PlanForwarding(ctx, p)
}

// DescribeForwarding is like PlanForwarding, but also reports whom the service admits, if its store knows that. It is
// meant for this module's packages.
func (s *Stores) DescribeForwarding(ctx context.Context, p cluster.PartitionID) (f listen.Forwarding, err error) {
	if abilities, err := s.AbilitiesOf(p); err == nil && abilities.FormerHost != nil {
		return abilities.FormerHost.DescribeForwarding(ctx, p)
	}
	f.Addresses, f.Access.Obstacles, err = s.PlanForwarding(ctx, p)
	return f, err
}
