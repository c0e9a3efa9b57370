package stores

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// LocalServices describes the services of all stores from local evidence alone, sorted by name.
func (s *Stores) LocalServices() (out []*nodev1.ManagedService) {
	for name, other := range s.others {
		store := other.abilities.Directory
		if store == nil {
			continue
		}
		for _, local := range store.LocalServices() {
			topic, _, _ := strings.Cut(local.Name, "/")
			service := serviceToProto(local.Service)
			service.Partition = &planev1.Partition{
				Topic: topic, TopicId: uint64(local.Partition.Topic), Index: local.Partition.Index,
			}
			out = append(out, &nodev1.ManagedService{Service: service, Store: name, State: string(local.State)})
		}
	}
	slices.SortFunc(out, func(a, b *nodev1.ManagedService) int {
		p, q := a.GetService().GetPartition(), b.GetService().GetPartition()
		return cmp.Or(cmp.Compare(p.GetTopic(), q.GetTopic()), cmp.Compare(p.GetIndex(), q.GetIndex()))
	})
	return out
}

// ReleaseLocally releases a partition as the leader's call does, but leaves its topic in place.
func (s *Stores) ReleaseLocally(ctx context.Context, p cluster.PartitionID) (*nodev1.ReleasePartitionResponse, error) {
	if st, err := s.of(p); err == nil && st.Shards != nil && st.Shards.HasExternalDriver() {
		// The caller wants to keep the service running, but the release would close the partition.
		return nil, cluster.Blocked("", "partition %s cannot be taken back: its driver needs an agent", p)
	}
	return service{s}.ReleasePartition(ctx, &nodev1.ReleasePartitionRequest{TopicId: uint64(p.Topic), Index: p.Index})
}
