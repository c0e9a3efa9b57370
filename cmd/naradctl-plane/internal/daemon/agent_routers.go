package daemon

import (
	"context"
	"errors"
	"net/netip"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// listeners implements endpoints.Lookup.
func (n *agentNode) listeners(p cluster.PartitionID) ([]netip.AddrPort, bool, error) {
	topic, _ := n.router.TopicByID(p.Topic)
	if s := n.directories[topic.Store]; s != nil {
		return s.Listeners(p)
	}
	return nil, false, errors.New("the node has no store for its topic")
}

func (n *agentNode) awaitRouters(ctx context.Context, p cluster.PartitionID, token store.FreezeToken) {
	if late := n.endpoints.AwaitRouters(ctx, p, token); len(late) > 0 {
		name, _ := n.partitionName(p)
		n.log.Warn("freezing before all routers have drained; their clients may see errors",
			zap.String("partition", name), zap.Strings("routers", late))
	}
}
