package nodeagent

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/listen"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// keptPerHeartbeat bounds HeartbeatRequest.kept_addresses.
const keptPerHeartbeat = 100

func (s localService) PlanForwarding(
	ctx context.Context, req *nodev1.PlanForwardingRequest,
) (*nodev1.PlanForwardingResponse, error) {
	f, err := s.a.store.DescribeForwarding(ctx, wire.PartitionFromProto(req.GetPartition()))
	return &nodev1.PlanForwardingResponse{
		Addresses: f.Addresses, Obstacles: f.Access.Obstacles, Omitted: f.Omitted, Published: f.Published,
		Allow: listen.Networks(f.Access.Allow).List(), RulesFile: f.Access.File, RulesProblem: f.Access.Problem,
	}, err
}

// keptAddresses reports the proxies that keep addresses on this host.
func (a *Agent) keptAddresses() (out []*planev1.KeptAddress) {
	all := kept.List(kept.RunDir, string(a.cfg.NodeID))
	for _, s := range all[:min(len(all), keptPerHeartbeat)] {
		out = append(out, &planev1.KeptAddress{
			Partition: &planev1.Partition{Topic: s.Topic, Index: s.Index}, Addresses: s.Addresses,
			Forwarding: len(s.Backends) > 0,
		})
	}
	return out
}
