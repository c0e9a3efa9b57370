package dataplane

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// The owner checks the topic itself, because the sender's routes may be stale.
func TestOwnerRefusesAppendsToAFollowerOrADeletedTopic(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a")
	a := c.nodes["a"]
	follower := c.follower("orders-copy", c.topic("orders", "a"), "a")
	deleted := c.topic("old", "a")
	c.apply(cluster.Change{TopicRemoved: deleted})
	for topic, want := range map[cluster.TopicID]string{follower: "is read-only", deleted: "does not exist"} {
		res := a.svc.appendOwned(t.Context(), &nodev1.PartitionBatch{
			TopicId: uint64(topic), Records: []*nodev1.AppendRecord{{Value: []byte("x")}},
		})
		if !strings.Contains(res.GetMessage(), want) {
			t.Errorf("topic %d: got %v, want %q", topic, res, want)
		}
		if got := a.values(cluster.PartitionID{Topic: topic}); len(got) > 0 {
			t.Errorf("topic %d has stored %q", topic, got)
		}
	}
}
