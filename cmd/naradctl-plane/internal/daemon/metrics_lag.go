package daemon

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
)

// maxGroups bounds the consumer groups of a node that have their own series.
const maxGroups = 100

// observeLag exports this node's share of the consumer groups' lag.
func (n *agentNode) observeLag(m metric.Meter) error {
	behind, err1 := m.Int64ObservableGauge("naradnode_group_behind_records", metric.WithDescription(
		"Consumer lag in this node's partitions and ingress queue, for the groups with the highest lag."))
	partial, err2 := m.Int64ObservableGauge("naradnode_group_behind_partial",
		metric.WithDescription("1 while the sum of a topic's consumer lag over all nodes is only a lower bound."))
	_, err3 := m.RegisterCallback(func(ctx context.Context, o metric.Observer) error {
		groups, topics := lagSeries(n.plane.LagShares(ctx), maxGroups)
		for _, g := range groups {
			o.ObserveInt64(behind, int64(g.records),
				metric.WithAttributes(attribute.String("topic", g.topic), attribute.String("group", g.group)))
		}
		for topic, isPartial := range topics {
			o.ObserveInt64(partial, int64(bit(isPartial)), metric.WithAttributes(attribute.String("topic", topic)))
		}
		return nil
	}, behind, partial)
	return errors.Join(err1, err2, err3)
}

type groupLag struct {
	topic, group string
	records      uint64
}

// lagSeries selects up to limit consumer groups with the highest lag. The map tells, by topic, whether the exported lag
// is incomplete. It covers the selected groups' topics, and up to limit other topics with incomplete lag.
func lagSeries(shares []dataplane.LagShare, limit int) ([]groupLag, map[string]bool) {
	var groups []groupLag
	partial := map[string]bool{}
	for _, s := range shares {
		if s.Partial {
			partial[s.Topic] = true
		}
		for group, records := range s.Groups {
			groups = append(groups, groupLag{s.Topic, group, records})
		}
	}
	slices.SortFunc(groups, func(a, b groupLag) int {
		return cmp.Or(cmp.Compare(b.records, a.records), cmp.Compare(a.topic, b.topic), cmp.Compare(a.group, b.group))
	})
	for _, omitted := range groups[min(len(groups), limit):] {
		if omitted.records > 0 {
			partial[omitted.topic] = true
		}
	}
	groups = groups[:min(len(groups), limit)]
	topics := map[string]bool{}
	for _, topic := range slices.Sorted(maps.Keys(partial))[:min(len(partial), limit)] {
		topics[topic] = true
	}
	for _, g := range groups {
		topics[g.topic] = partial[g.topic]
	}
	return groups, topics
}
