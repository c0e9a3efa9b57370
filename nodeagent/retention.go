package nodeagent

import (
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/lineage"
)

// applyRestoredRetentions applies the restored retentions to the logs once all nodes have reported.
func (a *Agent) applyRestoredRetentions() {
	if a.topics.confirmRestore() {
		a.rec.touchAll()
	}
}

// enforcedTopicLocked returns a topic with the retention that its logs may enforce. unconfirmed means that the last
// confirmed retention applies instead of the current one, because the disk is nearly full; see
// lineage.Memory.Retention. ok is false if the view lacks the topic.
func (a *Agent) enforcedTopicLocked(id cluster.TopicID) (t cluster.Topic, unconfirmed, ok bool) {
	t, ok = a.mu.view.Topics[id]
	conditions := lineage.Conditions{
		Current: a.mu.snapshotApplied && a.mu.resumed && !a.mu.skewed, NearlyFull: a.mu.nearlyFull,
	}
	t.Retention, unconfirmed = a.topics.lineage.Retention(a.mu.view.Lineage(), id, conditions)
	return t, unconfirmed, ok
}

// checkRetention notes whether the clock is wrong and the disk nearly full, and counts the topics to which an
// unconfirmed retention applies because of the disk.
func (a *Agent) checkRetention(m diskMeasurement) {
	full := a.deps.Room() != nil
	topics := map[cluster.TopicID]bool{}
	a.mu.Lock()
	used := m.diskTotal - min(m.diskFree, m.diskTotal)
	full = full || m.diskTotal > 0 &&
		float64(used)/float64(m.diskTotal)*100 >= float64(a.mu.view.Settings.HighDiskPercent)
	skewed := a.session.clock.knowledge().Disputed(ownClock())
	changed := full != a.mu.nearlyFull || skewed != a.mu.skewed
	a.mu.nearlyFull, a.mu.skewed = full, skewed
	a.configurePacingLocked()
	if full {
		for _, size := range m.sizes {
			p := size.partition
			if _, unconfirmed, _ := a.enforcedTopicLocked(p.Topic); unconfirmed {
				topics[p.Topic] = true
			}
		}
	}
	a.mu.Unlock()
	if changed {
		a.rec.touchAll()
	}
	if before := a.unconfirmedRetentions.Swap(uint32(len(topics))); before == 0 && len(topics) > 0 {
		a.log.Warn("the disk is nearly full: expiring records by the last confirmed retention, which the "+
			"controllers have not confirmed as current", zap.Int("topics", len(topics)))
	}
}
