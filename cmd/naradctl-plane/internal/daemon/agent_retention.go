package daemon

import (
	"context"
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// maxLaggingGroups bounds the consumer groups that a retention preview names.
const maxLaggingGroups = 100

// retentionService serves naradnode.v1.RetentionService.
type retentionService struct{ logs *partitionlog.Store }

// PreviewRetention sums the previews of the requested partitions that are open on this node.
func (s retentionService) PreviewRetention(
	_ context.Context, req *nodev1.PreviewRetentionRequest,
) (*nodev1.PreviewRetentionResponse, error) {
	if len(req.GetIndexes()) > cluster.MaxPartitions {
		return nil, cluster.Invalid("indexes", "must list at most %d partitions", cluster.MaxPartitions)
	}
	res := &nodev1.PreviewRetentionResponse{}
	lagging := map[string]bool{}
	for _, index := range req.GetIndexes() {
		l, err := s.logs.Log(cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: index})
		if err != nil {
			continue // the caller sees the shortfall in Partitions
		}
		preview := l.PreviewRetention(req.GetRetention().AsDuration())
		res.Partitions++
		res.Records += preview.Records
		res.Bytes += uint64(preview.Bytes)
		for _, group := range preview.LaggingGroups {
			lagging[group] = true
		}
	}
	res.LaggingGroups = slices.Sorted(maps.Keys(lagging))[:min(len(lagging), maxLaggingGroups)]
	return res, nil
}
