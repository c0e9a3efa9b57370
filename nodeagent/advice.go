package nodeagent

import (
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// completeAdvice fills in the commands that a message about a partition suggests. Stores and state machines know
// neither the topic's name nor the node's, so they write TOPIC/INDEX and THIS-NODE.
func (a *Agent) completeAdvice(p cluster.PartitionID, message string) string {
	if !strings.Contains(message, "naradctl-plane ") {
		return message
	}
	a.mu.Lock()
	topic, known := a.mu.view.Topics[p.Topic]
	a.mu.Unlock()
	if known {
		message = strings.ReplaceAll(message, "TOPIC/INDEX", cluster.FormatPartition(topic.Name, p.Index))
	}
	return strings.ReplaceAll(message, "THIS-NODE", string(a.cfg.NodeID))
}
