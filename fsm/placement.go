package fsm

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// updateTopic replaces a topic's retention and placement rules, and adds partitions to it and to its followers.
func (st *state) updateTopic(c *storagev1.UpdateTopic) Result {
	old, ok := st.topics[cluster.TopicID(c.GetTopicId())]
	if !ok {
		return refused(cluster.NotFound("topic %d does not exist", c.GetTopicId()))
	}
	t := UpdatedTopic(old, c)
	if err := t.ValidateConfig(); err != nil {
		return refused(err)
	}
	if err := st.checkDirectoryChange(old, t); err != nil {
		return refused(err)
	}
	t.Partitions = old.Partitions // extend raises it
	additions, err := st.additions(t, c)
	if err != nil {
		return refused(err)
	}
	if changes := cluster.ConfigChanges(old, t); len(changes) > 0 {
		st.putTopic(t)
		st.event(cluster.EventTopicUpdated, t.Name, "", strings.Join(changes, ", "))
	}
	if t.ManualCutover != old.ManualCutover {
		st.applyTopicCutover(t)
	}
	for _, add := range additions {
		reason := ""
		if add.topic.Follows {
			reason = "it follows " + st.topics[add.topic.Parent].Name
		}
		st.extend(add, reason)
	}
	return Result{Value: uint64(t.ID)}
}

// UpdatedTopic returns t with the fields that are present in c. It does not validate them.
func UpdatedTopic(t cluster.Topic, c *storagev1.UpdateTopic) cluster.Topic {
	t.Partitions = cmp.Or(c.GetPartitions(), t.Partitions)
	if c.RetentionNanos != nil {
		t.Retention = time.Duration(c.GetRetentionNanos())
	}
	if c.Require != nil {
		t.Require = cluster.Constraints(c.GetRequire())
	}
	if c.Directory != nil {
		t.Directory = c.GetDirectory()
	}
	if c.BalanceOff != nil {
		t.BalanceOff = c.GetBalanceOff()
	}
	if c.MaxPauseNanos != nil {
		t.MaxPause = time.Duration(c.GetMaxPauseNanos())
	}
	if c.EmptyUnlogged != nil {
		t.EmptyUnlogged = c.GetEmptyUnlogged()
	}
	if c.ManualCutover != nil {
		t.ManualCutover = c.GetManualCutover()
	}
	return t
}

// setNodeLabels replaces either the operator's labels of a node or those from its agent's configuration.
func (st *state) setNodeLabels(c *storagev1.SetNodeLabels) Result {
	id := cluster.NodeID(c.GetNodeId())
	old, ok := st.nodes[id]
	if !ok {
		return refused(cluster.NoNode(id))
	}
	labels, err := cluster.ParseLabels(c.GetLabels())
	if err != nil {
		return refused(err)
	}
	n := old
	switch cluster.Incarnation(c.GetAgentIncarnation()) {
	case 0:
		n.Labels = labels
	case n.Incarnation:
		n.AgentLabels = labels
	default:
		return refused(cluster.Errorf(cluster.ReasonStaleIncarnation,
			"node %s has incarnation %d, not %d", id, n.Incarnation, c.GetAgentIncarnation()))
	}
	if n.Labels != old.Labels || n.AgentLabels != old.AgentLabels {
		st.putNode(n)
		change := fmt.Sprintf("%s → %s", cmp.Or(old.EffectiveLabels(), "none"), cmp.Or(n.EffectiveLabels(), "none"))
		st.event(cluster.EventNodeLabeled, string(id), "", change, id)
	}
	return Result{}
}

// setPinned pins or unpins a partition. A move in flight continues.
func (st *state) setPinned(c *storagev1.SetPinned, a cluster.Assignment) Result {
	if a.Pinned != c.GetPinned() || a.Pinned && a.Home != "" {
		if a.Pinned = c.GetPinned(); a.Pinned {
			a.Home = ""
		}
		a.Epoch++ // fails the compare-and-swap of a move that was planned before the pin
		st.putAssignment(a)
		st.emitPinEvent(a)
	}
	return Result{Assignment: &a}
}

func (st *state) emitPinEvent(a cluster.Assignment) {
	kind, node := cluster.EventPartitionUnpinned, cmp.Or(a.Target, a.Owner)
	if a.Pinned {
		kind = cluster.EventPartitionPinned
	}
	st.event(kind, st.partitionName(a.Partition), "", "on "+string(node), node)
}

// checkEligible refuses a node that lacks a compatible store for t or violates its constraints. from is the current
// owner, or empty for a new partition.
func (st *state) checkEligible(id cluster.NodeID, t cluster.Topic, from cluster.NodeID) *cluster.Error {
	n := st.nodes[id]
	return cmp.Or(st.checkNodeStore(id, t.Store, from), t.CheckSupport(n), t.CheckUnit(n), t.CheckConstraints(n))
}

// keepLongerRetention adopts the retention that a node knows for a topic after a restore, if it is longer than the
// backup's. Otherwise restoring a backup from before the retention was extended would delete records.
func (st *state) keepLongerRetention(from cluster.NodeID, claimed cluster.Topic) {
	old, ok := st.topics[claimed.ID]
	if !ok || !st.has(feature.RecoveredRetention) || !claimed.RetainsLongerThan(old) {
		return
	}
	t := old
	t.Retention = claimed.Retention
	st.putTopic(t)
	st.event(cluster.EventTopicUpdated, t.Name, "the node had a longer retention than the restored backup",
		strings.Join(cluster.ConfigChanges(old, t), ", "), from)
}
