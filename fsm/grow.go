package fsm

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// A topic's partition count only ever rises, and a follower has the count of its parent. After a restore, the highest
// count that any node reports is therefore the latest.

// Growth returns the topics that must grow for t to have count partitions: t and its followers, with parents first. The
// result is empty if t already has count partitions.
func (r Reader) Growth(t cluster.Topic, count uint32) ([]cluster.Topic, *cluster.Error) {
	return r.st.growth(t, count)
}

func (st *state) growth(t cluster.Topic, count uint32) ([]cluster.Topic, *cluster.Error) {
	if count == t.Partitions {
		return nil, nil
	}
	if err := cmp.Or(st.checkCount(t, count), st.checkCountsKnown()); err != nil {
		return nil, err
	}
	topics, total := st.familyBelow(t, count), 0
	for _, member := range topics {
		total += int(count - member.Partitions)
	}
	if total > cluster.MaxPartitions { // keeps the entry as small as that of the largest new topic
		return nil, cluster.Invalid("partitions", "%s and its followers would gain %d partitions, and one update adds "+
			"at most %d: grow it in several steps", t.Name, total, cluster.MaxPartitions)
	}
	return topics, nil
}

// checkCount refuses a new partition count that t cannot have.
func (st *state) checkCount(t cluster.Topic, count uint32) *cluster.Error {
	switch {
	case count < 1 || count > cluster.MaxPartitions:
		return cluster.Invalid("partitions", "must be 1 to %d, is %d", cluster.MaxPartitions, count)
	case count < t.Partitions:
		return cluster.Invalid("partitions", "%s has %s, and partitions cannot be removed: "+
			"create a smaller topic and move the clients to it", t.Name, partitions(int(t.Partitions)))
	case t.Imported:
		return cluster.Invalid("partitions", "%s was imported, and added partitions would be empty while its clients "+
			"look for existing keys there: release it, split the shards, and import them again", t.Name)
	case t.Adopted.Path != "":
		return cluster.Invalid("partitions", "%s is one adopted directory and cannot gain partitions: "+
			"adopt or create another topic", t.Name)
	case t.Follows:
		return cluster.Invalid("partitions", "%s is a follower and grows only with %s: run %q", t.Name,
			st.followedRoot(t).Name, cmdline.TopicUpdate.With(st.followedRoot(t).Name, "--partitions", count))
	}
	return nil
}

// checkCountsKnown refuses growth while a node may still report partitions that a restored backup lacks.
func (st *state) checkCountsKnown() *cluster.Error {
	for _, n := range st.order {
		if n.Unclaimed {
			return cluster.Blocked("node "+string(n.ID), "node %s has not reported since the restore, and may hold "+
				"partitions that were added after the backup: start it, or forget it if its host is gone", n.ID)
		}
	}
	return nil
}

// followedRoot returns the first topic of t's chain of followers. A parent is always older than its follower.
func (st *state) followedRoot(t cluster.Topic) cluster.Topic {
	for {
		parent, ok := st.topics[t.Parent]
		if !ok || !t.Follows || parent.ID >= t.ID {
			return t
		}
		t = parent
	}
}

// familyBelow returns those of t and its direct and indirect followers that have fewer than count partitions.
func (st *state) familyBelow(t cluster.Topic, count uint32) []cluster.Topic {
	family := []cluster.Topic{t}
	for i := 0; i < len(family); i++ {
		for _, f := range st.followers(family[i].ID) {
			if f.ID > f.Parent {
				family = append(family, f)
			}
		}
	}
	return slices.DeleteFunc(family, func(member cluster.Topic) bool { return member.Partitions >= count })
}

// topicGrowth is a topic's record before it grows, and the assignments that it gains.
type topicGrowth struct {
	topic       cluster.Topic
	assignments []cluster.Assignment
}

// additions validates the partitions that an update adds. t is the updated topic, with its old partition count.
func (st *state) additions(t cluster.Topic, c *storagev1.UpdateTopic) ([]topicGrowth, *cluster.Error) {
	topics, err := st.growth(t, cmp.Or(c.GetPartitions(), t.Partitions))
	if err != nil {
		return nil, err
	}
	owners := map[cluster.TopicID][]string{}
	for _, added := range c.GetAdded() {
		owners[cluster.TopicID(added.GetTopicId())] = added.GetOwners()
	}
	var out []topicGrowth
	for _, member := range topics {
		if len(owners[member.ID]) != int(c.GetPartitions()-member.Partitions) {
			return nil, cluster.Errorf(cluster.ReasonStaleEpoch, "topic %s has changed since the request; try again",
				member.Name)
		}
		add := topicGrowth{topic: member}
		for k, owner := range cluster.Names[cluster.NodeID](owners[member.ID]) {
			if err := cmp.Or(st.checkReceiver(owner), st.checkEligible(owner, member, "")); err != nil {
				return nil, err
			}
			// A restore may have lost an earlier partition with this index, on a node that the backup does not know.
			// The new identity and epochs keep that copy from passing for this one.
			a := st.firstAssignment(member.ID, member.Partitions+uint32(k), owner)
			a.Fresh, a.HistorySince = uint64(st.next), st.newHistory()
			add.assignments = append(add.assignments, a)
		}
		out = append(out, add)
	}
	return out, nil
}

// firstAssignment returns an assignment whose epochs are above any that a node has seen.
func (st *state) firstAssignment(id cluster.TopicID, index uint32, owner cluster.NodeID) cluster.Assignment {
	e := cluster.Epoch(st.next)
	return cluster.Assignment{
		Partition: cluster.PartitionID{Topic: id, Index: index}, Owner: owner, Epoch: e, OwnerEpoch: e,
	}
}

// extend raises a topic's partition count and creates the added assignments.
func (st *state) extend(add topicGrowth, reason string, nodes ...cluster.NodeID) {
	t := add.topic
	t.Partitions += uint32(len(add.assignments))
	st.putTopic(t)
	st.addAssignments(t.ID, add.assignments)
	st.event(cluster.EventTopicUpdated, t.Name, reason, strings.Join(cluster.ConfigChanges(add.topic, t), ", "),
		nodes...)
}

// lostAssignments returns assignments for the partitions [first, count) that a restore lost. from is only the nominal
// owner. The assignments are marked as opened, because an unopened partition could be recreated empty while the node
// with the data is down.
func (st *state) lostAssignments(id cluster.TopicID, first, count uint32, from cluster.NodeID) []cluster.Assignment {
	as := make([]cluster.Assignment, count-first)
	for k := range as {
		as[k] = st.firstAssignment(id, first+uint32(k), from)
		as[k].Opened, as[k].Unconfirmed = true, true
	}
	return as
}

// recoverPartitions recreates the partitions that were added after the backup, as far as a node's claims prove them.
// recovered means that the same command has recovered topics.
func (st *state) recoverPartitions(from cluster.NodeID, c *storagev1.ClaimPartitions, recovered bool) {
	if !st.has(feature.TopicGrowth) {
		return
	}
	counts := map[cluster.TopicID]uint32{}
	atLeast := func(id cluster.TopicID, count uint32) {
		if st.lacksPartitions(id, count) {
			counts[id] = max(counts[id], count)
		}
	}
	for _, t := range c.GetTopics() {
		atLeast(cluster.TopicID(t.GetTopicId()), t.GetPartitions())
	}
	for _, r := range c.GetClaims() { // an older agent may report the backup's count
		atLeast(cluster.TopicID(r.GetTopicId()), r.GetIndex()+1)
	}
	if recovered { // the node's record may be older than what other nodes have reported
		for p := range st.claims {
			atLeast(p.Topic, p.Index+1)
		}
		for _, t := range st.topics {
			if t.Follows {
				atLeast(t.Parent, t.Partitions)
				atLeast(t.ID, st.topics[t.Parent].Partitions)
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(counts)) {
		for _, t := range st.familyBelow(st.followedRoot(st.topics[id]), counts[id]) {
			as := st.lostAssignments(t.ID, t.Partitions, counts[id], from)
			st.extend(topicGrowth{t, as}, "partitions were added after the restored backup", from)
			st.applyEarlierClaims(as)
		}
	}
}

// lacksPartitions reports whether a topic exists and has fewer partitions than a node has claimed for it.
func (st *state) lacksPartitions(id cluster.TopicID, claimed uint32) bool {
	t, ok := st.topics[id]
	return ok && t.Partitions < claimed && claimed <= cluster.MaxPartitions
}

// LevelToClaimCopy returns the feature level that is needed to apply a node's claim of a copy of p.
func (r Reader) LevelToClaimCopy(p cluster.PartitionID) Level {
	if r.st.lacksPartitions(p.Topic, p.Index+1) {
		return levelFor(feature.TopicGrowth)
	}
	return FirstLevel
}

// MayHaveLost reports whether a partition does not exist, but may have existed before the restore.
//
// Invariant I9: the absence of such a partition proves nothing.
func (r Reader) MayHaveLost(p cluster.PartitionID) bool {
	if !r.st.restored.Predates(cluster.Revision(p.Topic)) {
		return false
	}
	if t, exists := r.st.topics[p.Topic]; exists {
		return p.Index >= t.Partitions
	}
	return r.Absence(p.Topic).Fate == cluster.FateUnrecorded
}
