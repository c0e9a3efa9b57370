package nodeagent

import (
	"encoding/json"
	"fmt"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/lineage"
)

// lineageKey holds the agent's lineage.Memory as JSON.
const lineageKey = metaPrefix + "lineage"

// Lineage returns the part of the view that decisions about restores depend on. It shares the view's maps.
func (v *View) Lineage() lineage.View {
	return lineage.View{
		Revision: v.Revision, Restored: v.Restored, Nodes: v.Nodes, Topics: v.Topics, Unlisted: v.Unlisted,
	}
}

// loadLineage reads the agent's record of controller restores. The cached view must be loaded first, because a data
// directory of an older release lacks the record, which is then derived from that view.
func (a *Agent) loadLineage() error {
	raw, err := a.db.get(lineageKey)
	if err != nil {
		return err
	}
	id, err := a.db.ClusterID()
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if raw != nil {
		if err := json.Unmarshal(raw, &a.mu.lineage); err != nil {
			return fmt.Errorf("decode %s: %w", lineageKey, err)
		}
	}
	if v := a.mu.view; a.mu.lineage.Origin == "" && id != "" {
		a.mu.lineage.Join(id, v.Restored.Predecessors, v.Revision)
		a.mu.lineage.Cluster = "" // the cache may be outdated, so the next registration replaces these values
		a.mu.lineage.Base = max(a.mu.lineage.Base, v.Restored.Base)
	}
	return nil
}

// updateLineage calls update under the lock, and syncs the memory if update reports a change.
func (a *Agent) updateLineage(update func(*lineage.Memory, lineage.View) bool) (changed bool, err error) {
	a.persisting.Lock()
	defer a.persisting.Unlock()
	var raw []byte
	a.mu.Lock()
	changed = update(&a.mu.lineage, a.mu.view.Lineage())
	if changed || a.lineageUnsaved {
		raw, err = json.Marshal(&a.mu.lineage)
	}
	a.mu.Unlock()
	if raw != nil {
		err = a.db.put(lineageKey, raw)
	}
	a.lineageUnsaved = err != nil
	return changed, err
}

// joinCluster records the lineage of a cluster that has registered the agent.
func (a *Agent) joinCluster(r registration) error {
	_, err := a.updateLineage(func(m *lineage.Memory, _ lineage.View) bool {
		return m.Join(r.cluster, r.predecessors, r.revision)
	})
	return err
}

// origin returns the cluster that all restores descend from, and the revision above which another cluster must begin
// for the agent to join that cluster.
func (a *Agent) origin() (cluster.ClusterID, cluster.Revision) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.lineage.Origin, a.mu.lineage.Prior(a.mu.view.Lineage())
}

// ClusterHeader returns the value of the HTTP header Naradplane-Cluster: the node's cluster, and the cluster that its
// restores descend from. It is empty before the first registration.
func (a *Agent) ClusterHeader() string {
	id := a.clusterID()
	if id == "" {
		return ""
	}
	origin, _ := a.origin()
	return string(id) + "," + string(origin)
}

// acceptsSnapshot reports whether a watch's snapshot comes from a cluster that the agent may follow.
func (a *Agent) acceptsSnapshot(snapshot []cluster.Change) bool {
	leased := a.LeaseValid()
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.lineage.Accepts(a.mu.view.Lineage(), snapshot, leased)
}

// observeRestore remembers the confirmed retentions before a restored state overwrites them.
func (a *Agent) observeRestore(reset bool, rev cluster.Revision, changes []cluster.Change) {
	_, err := a.updateLineage(func(m *lineage.Memory, v lineage.View) bool {
		return rev >= v.Revision && m.Observe(v, reset, changes)
	})
	if err != nil {
		a.log.Error("cannot record the retentions from before the restore; will retry", zap.Error(err))
	}
}

// settleRestore confirms the restored retentions once all nodes have reported.
func (a *Agent) settleRestore() {
	settled, err := a.updateLineage(func(m *lineage.Memory, v lineage.View) bool { return m.Settle(v, a.cfg.NodeID) })
	if err != nil {
		a.log.Error("cannot record that all nodes have reported since the restore; will retry", zap.Error(err))
	}
	if settled {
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
	t.Retention, unconfirmed = a.mu.lineage.Retention(a.mu.view.Lineage(), id, conditions)
	return t, unconfirmed, ok
}

// checkRetention notes whether the clock is wrong and the disk nearly full, and counts the topics to which an
// unconfirmed retention applies because of the disk.
func (a *Agent) checkRetention(m measurement) {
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
