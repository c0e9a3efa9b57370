package report

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// TopicSummaries adds totals to topics. The snapshot must hold the assignments of exactly these topics.
func TopicSummaries(c *snapshot.Cluster, topics []*planev1.Topic) []*planev1.TopicSummary {
	summaries := make([]*planev1.TopicSummary, len(topics))
	byID := map[cluster.TopicID]*planev1.TopicSummary{}
	followers := Followers(c)
	for i, t := range topics {
		s := &planev1.TopicSummary{Topic: t}
		for _, f := range followers {
			if f.Topic == t.GetName() || f.Parent == t.GetName() {
				s.Replication = append(s.Replication, f.Following)
			}
		}
		summaries[i] = s
		byID[cluster.TopicID(t.GetTopicId())] = s
	}
	// Assignments are sorted by topic, so a node is a new owner whenever its latest topic changes.
	latest := map[cluster.NodeID]cluster.TopicID{}
	for _, a := range c.Assignments {
		s := byID[a.Partition.Topic]
		s.Bytes += uint64(c.Live.Sizes[a.Partition])
		if a.Moving() {
			s.Moving++
		}
		if latest[a.Owner] != a.Partition.Topic {
			latest[a.Owner] = a.Partition.Topic
			s.Owners++
		}
	}
	return summaries
}
