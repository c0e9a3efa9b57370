package report

import (
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const nextCopies = "naradctl-plane cluster partition copies"

// checkOrphans reports the data that a node keeps although its topic does not exist, or another node owns it.
func (s status) checkOrphans(n cluster.Node, r *planev1.HeartbeatRequest) {
	for _, o := range r.GetOrphans() {
		c := o.GetCopy()
		if t, exists := s.Topics[cluster.TopicID(c.GetPartition().GetTopicId())]; exists && c.GetReason() == "" {
			s.addStrayCopy(n, t, c)
			continue
		}
		name := cluster.FormatPartition(c.GetPartition().GetTopic(), c.GetPartition().GetIndex())
		next := fmt.Sprintf("naradctl-plane cluster partition discard %s --from %s --copy %d",
			name, n.ID, c.GetIdentity())
		kept := fmt.Sprintf("node %s keeps %s of %s in %s: %s", n.ID, humanize.IBytes(c.GetBytes()), name,
			c.GetDirectory(), c.GetReason())
		var f *planev1.StatusFinding
		switch topic := c.GetPartition().GetTopic(); {
		case o.GetReleased() && isRescued(r, c):
			f = s.note("%s; this copy may have writes that the released service lacks: start it with \"store adopt\" "+
				"before you delete it with \"%s\"", kept, next)
		case o.GetReleased():
			f = s.note("%s; this copy is outdated, and \"%s\" deletes it", kept, next)
		case s.lostItsName(c):
			f = s.add(degraded, causeOrphaned, "naradctl-plane topic describe "+topic, "%s; its service may be "+
				"running, but another topic is named %s: delete or release that topic, save a snapshot, and restore it",
				kept, topic)
		default:
			f = s.add(degraded, causeOrphaned, next, "%s; start any node that has not reported since a restore, "+
				"and discard the data only if the topic was deleted", kept)
		}
		f.Node = string(n.ID)
	}
	if more := int(r.GetOrphanCount()) - len(r.GetOrphans()); more > 0 {
		s.note("node %s keeps %s for an operator to decide on (see: %s)", n.ID,
			english.Plural(more, "more copy", "more copies"), nextCopies)
	}
}

// addStrayCopy notes a log's copy that the owner's copy did not come from. Unlike an orphan, it has no reason.
func (s status) addStrayCopy(n cluster.Node, t cluster.Topic, c *planev1.SetAsideCopy) {
	name := cluster.FormatPartition(t.Name, c.GetPartition().GetIndex())
	command := func(verb string) string {
		return fmt.Sprintf("naradctl-plane cluster partition %s %s --from %s", verb, name, n.ID)
	}
	advice := fmt.Sprintf("%q appends them to the topic", command("adopt"))
	if t.Follows {
		advice = fmt.Sprintf("once the topic that it follows is complete, run %q", command("discard"))
	}
	f := s.note("node %s keeps a copy of %s (%s), which may have records that the owner's copy lacks: %s",
		n.ID, name, humanize.IBytes(c.GetBytes()), advice)
	f.Node = string(n.ID)
}

// addReplacedCopies notes the old copies of services that a node keeps because the owner's copy did not come from them.
func (s status) addReplacedCopies(n cluster.Node) {
	replaced := s.Holdings[n.ID].Replaced
	if len(replaced) == 0 {
		return
	}
	a, name := replaced[0], s.Name(replaced[0].Partition)
	what := "an old copy of " + name
	if len(replaced) > 1 {
		what += fmt.Sprintf(" and %d more", len(replaced)-1)
	}
	served := a.Opened && slices.ContainsFunc(s.Nodes, func(owner cluster.Node) bool {
		return owner.ID == a.Owner && owner.Status == cluster.NodeAlive
	})
	advice := "it can be discarded once that node and the owner are up"
	if served && !s.ownerInDoubt(a.Partition) && n.Status == cluster.NodeAlive {
		discard := fmt.Sprintf("naradctl-plane cluster partition discard %s --from %s", name, n.ID)
		advice = fmt.Sprintf("when you no longer need it, run %q", discard)
	}
	s.note("node %s keeps %s, which may have data that the owner's copy lacks: %s", n.ID, what, advice)
}

// lostItsName reports whether an orphan is an active copy whose topic a restore could not recover, because another
// topic has its name. Quarantined copies have a time, and the identity of a queue precedes its topic's ID.
func (s status) lostItsName(c *planev1.SetAsideCopy) bool {
	if c.GetSince() != nil || c.GetIdentity() < c.GetPartition().GetTopicId() {
		return false
	}
	for _, t := range s.Topics {
		if t.Name == c.GetPartition().GetTopic() {
			return true
		}
	}
	return false
}

// checkRetention reports a node that expires records although it cannot confirm their retention.
func (s status) checkRetention(n cluster.Node, r *planev1.HeartbeatRequest) {
	count := int(r.GetUnconfirmedRetentions())
	if count == 0 {
		return
	}
	next, remedy := restartAgent(n), "check that its agent reaches the controllers"
	if id := s.firstUnclaimed(); id != "" {
		next = startUnclaimedAgents(s.Cluster)
		remedy = fmt.Sprintf("start node %s, which may know a longer one; if its host is gone, run %q",
			id, reviewLossCommand(id))
	}
	f := s.add(degraded, causeRetentionUnconfirmed, next, "node %s's disk is nearly full, so it expires records of %s "+
		"by the last retention that it had confirmed: %s", n.ID, english.Plural(count, "topic", ""), remedy)
	f.Node = string(n.ID)
}

// checkSuspendedRetention explains why records outlive their retention after a restore.
func (s status) checkSuspendedRetention() {
	id := s.firstUnclaimed()
	for _, t := range s.Topics {
		if id != "" && t.Retention > 0 {
			s.note("retention is suspended until node %s has reported or is forgotten: it may know a longer "+
				"retention than the backup", id)
			return
		}
	}
}

// firstUnclaimed returns a node that has not reported since the restore, or "".
func (s status) firstUnclaimed() cluster.NodeID {
	for _, n := range s.Nodes {
		if n.Unclaimed {
			return n.ID
		}
	}
	return ""
}
