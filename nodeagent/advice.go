package nodeagent

import (
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/errtext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// completeAdvice prepares a message about a partition for operators. Stores and state machines know neither the topic's
// name nor the node's, so they write the topic's ID, and TOPIC/INDEX and THIS-NODE in the commands that they suggest.
func (a *Agent) completeAdvice(p cluster.PartitionID, message string) string {
	suggests := strings.Contains(message, "naradctl-plane ")
	if !suggests && !strings.Contains(message, "partition ") {
		return message
	}
	a.mu.Lock()
	topic, known := a.mu.view.Topics[p.Topic]
	a.mu.Unlock()
	message = errtext.Only(p.Topic, topic.Name).ReplaceIDs(message)
	if !suggests {
		return message
	}
	if known {
		message = strings.ReplaceAll(message, "TOPIC/INDEX", cluster.FormatPartition(topic.Name, p.Index))
	}
	return strings.ReplaceAll(message, "THIS-NODE", string(a.cfg.NodeID))
}

// completeProblems applies completeAdvice to the errors of partitions that a heartbeat quotes.
func (a *Agent) completeProblems(req *planev1.HeartbeatRequest) {
	complete := func(p *planev1.Partition, message *string) {
		*message = a.completeAdvice(cluster.PartitionID{Topic: cluster.TopicID(p.GetTopicId()), Index: p.GetIndex()},
			*message)
	}
	for _, p := range slices.Concat(req.GetHealth().GetProblems(), req.GetHealth().GetWarnings()) {
		if p.GetPartition() != nil {
			complete(p.GetPartition(), &p.Detail)
		}
	}
	for _, p := range req.GetAudits().GetProblems() {
		complete(p.GetPartition(), &p.Detail)
	}
}
