package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// createTopic creates a topic and its assignments, unless the name is taken.
func (st *state) createTopic(c *storagev1.CreateTopic) Result {
	if err := cluster.ValidateTopicName(c.GetName()); err != nil {
		return refused(err)
	}
	if n := len(c.GetOwners()); n < 1 || n > cluster.MaxPartitions {
		return refused(cluster.Invalid("partitions", "must be 1 to %d, is %d", cluster.MaxPartitions, n))
	}
	if c.GetRetentionNanos() < 0 {
		return refused(cluster.Invalid("retention", "must not be negative"))
	}
	if id, ok := st.topicNames[c.GetName()]; ok {
		return refused(cluster.Errorf(cluster.ReasonAlreadyExists, "topic %s exists with %s",
			c.GetName(), partitions(int(st.topics[id].Partitions))))
	}
	var parent cluster.TopicID
	if c.GetParent() != "" {
		id, ok := st.topicNames[c.GetParent()]
		if !ok {
			return refused(cluster.NotFound("parent topic %s does not exist", c.GetParent()))
		}
		parent = id
	}
	if err := cmp.Or(checkAdopted(c), checkShards(c), st.checkFollower(c, parent)); err != nil {
		return refused(err)
	}
	t := cluster.Topic{
		ID: cluster.TopicID(st.next), Name: c.GetName(), Partitions: uint32(len(c.GetOwners())), Parent: parent,
		Retention: time.Duration(c.GetRetentionNanos()), CreatedAt: st.now,
		Store: c.GetStore(), Follows: c.GetFollows(), Adopted: adopted(c.GetAdopted()),
		Require: cluster.Constraints(c.GetRequire()), BalanceOff: c.GetBalanceOff(),
		MaxPause: time.Duration(c.GetMaxPauseNanos()), Directory: c.GetDirectory(), Unit: c.GetUnit(),
		Imported: len(c.GetDirectories()) > 0,
	}
	if err := t.ValidateConfig(); err != nil {
		return refused(err)
	}
	as := make([]cluster.Assignment, len(c.GetOwners()))
	for i, owner := range c.GetOwners() {
		// The node may have been drained or declared dead since the placement was computed.
		if err := cmp.Or(st.checkReceiver(cluster.NodeID(owner)),
			st.checkEligible(cluster.NodeID(owner), t, "")); err != nil {
			return refused(err)
		}
		as[i] = cluster.Assignment{
			Partition: cluster.PartitionID{Topic: t.ID, Index: uint32(i)},
			Owner:     cluster.NodeID(owner), Epoch: 1, OwnerEpoch: 1,
		}
		if t.Imported {
			as[i].Directory = c.GetDirectories()[i]
		}
	}
	st.putTopic(t)
	st.addAssignments(t.ID, as)
	if at := t.Adopted; at.Path != "" {
		st.event(cluster.EventDirectoryAdopted, t.Name, "", fmt.Sprintf("%s on %s, id %d", at.Path, at.Node, t.ID),
			at.Node)
	} else if t.Imported {
		st.event(cluster.EventDirectoryAdopted, t.Name, "",
			fmt.Sprintf("%s imported, id %d", partitions(len(as)), t.ID))
	} else {
		st.event(cluster.EventTopicCreated, t.Name, "", fmt.Sprintf("%s, id %d", partitions(int(t.Partitions)), t.ID))
	}
	return Result{Value: uint64(t.ID)}
}

// checkAdopted validates the directory that a new topic adopts, if any.
func checkAdopted(c *storagev1.CreateTopic) *cluster.Error {
	at := adopted(c.GetAdopted())
	switch {
	case c.GetAdopted() == nil:
		return nil
	case c.GetStore() == "":
		return cluster.Invalid("store", "the log cannot adopt a directory: choose another store")
	case len(c.GetOwners()) != 1 || cluster.NodeID(c.GetOwners()[0]) != at.Node:
		return cluster.Invalid("node_id", "a directory becomes one partition, which node %s owns", at.Node)
	}
	return cluster.AsError(cluster.ValidateDirectory(at.Path))
}

// checkReceiver refuses a node that may not receive partitions.
func (st *state) checkReceiver(id cluster.NodeID) *cluster.Error {
	n, ok := st.nodes[id]
	why := ""
	switch {
	case !ok:
		return cluster.NoNode(id)
	case n.Status != cluster.NodeAlive:
		why = "is dead"
	case n.Draining:
		why = "is draining"
	case n.Maintenance:
		why = "is in maintenance"
	default:
		return nil
	}
	return cluster.Blocked(string(id)+" "+why, "node %s can't receive partitions: it %s", id, why)
}

// checkFollower validates a new follower topic against its parent.
func (st *state) checkFollower(c *storagev1.CreateTopic, id cluster.TopicID) *cluster.Error {
	parent, ok := st.topics[id]
	switch n := len(c.GetOwners()); {
	case !c.GetFollows():
		return nil
	case !ok:
		return cluster.Invalid("parent", "is required for a follower topic")
	case parent.Store != "" || c.GetStore() != "":
		return cluster.Invalid("store", "only log topics can follow or be followed")
	case int(parent.Partitions) != n:
		return cluster.Invalid("partitions", "must be %d, the same as the followed topic %s; got %d",
			parent.Partitions, parent.Name, n)
	}
	return nil
}

// followers returns the topics that follow a topic, sorted by id.
func (st *state) followers(id cluster.TopicID) []cluster.Topic {
	var out []cluster.Topic
	for _, t := range st.topics {
		if t.Follows && t.Parent == id {
			out = append(out, t)
		}
	}
	slices.SortFunc(out, func(a, b cluster.Topic) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// deleteTopic removes a topic, its assignments and the outcomes of its moves. The outcomes are no longer needed,
// because nodes quarantine and delete all copies of a deleted topic regardless of how their moves ended.
func (st *state) deleteTopic(c *storagev1.DeleteTopic) Result {
	t, ok := st.topics[cluster.TopicID(c.GetTopicId())]
	if !ok {
		return refused(cluster.NotFound("topic %d does not exist", c.GetTopicId()))
	}
	followers := st.followers(t.ID)
	if len(followers) > 0 && !c.GetDetach() {
		err := cluster.Errorf(cluster.ReasonBlocked,
			"topic %s is followed by %s (override: topic delete %s --detach, after which followers keep their records)",
			t.Name, followers[0].Name, t.Name)
		for _, f := range followers {
			err.Blockers = append(err.Blockers, f.Name+" follows it")
		}
		return refused(err)
	}
	for _, f := range followers {
		f.Parent, f.Follows = 0, false
		st.putTopic(f)
	}
	for _, a := range st.assignments[t.ID] {
		if a.Moving() {
			st.noteDropped(a, "its topic was removed")
			st.putEnded(st.endedRecordOf(a, cluster.OutcomeCancelled))
		}
	}
	for _, o := range st.outcomesWhere(func(o cluster.Outcome) bool { return o.Partition.Topic == t.ID }) {
		st.dropOutcome(o)
	}
	for _, a := range st.assignments[t.ID] {
		for _, c := range st.claimsOf(a.Partition) {
			st.dropClaim(c)
		}
	}
	st.putTombstone(t, c.GetReleased() != "")
	st.dropAssignments(t.ID)
	st.dropTopic(t)
	if where := c.GetReleased(); where != "" {
		st.event(cluster.EventDirectoryReleased, t.Name, "", where)
	} else {
		st.event(cluster.EventTopicDeleted, t.Name, "", fmt.Sprintf("%s, id %d", partitions(int(t.Partitions)), t.ID))
	}
	return Result{Value: uint64(t.ID)}
}
