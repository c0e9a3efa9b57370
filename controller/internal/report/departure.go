package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/controller/internal/drain"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/leaving"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
)

// unconfirmedText describes an owner that cannot confirm its copy, and the operator's choices.
func unconfirmedText(c *snapshot.Cluster, b drain.Blocker) string {
	d, name := b.Doubt, c.Name(*b.Partition)
	text := fmt.Sprintf("partition %s: the copy on %s may be the last one, because ", name, b.Node)
	if b.Count > 1 {
		text = fmt.Sprintf("partition %s and %d more: the copies on %s may be the last ones, because ",
			name, b.Count-1, b.Node)
	}
	switch {
	case d.Owner.Status == cluster.NodeDead:
		return text + fmt.Sprintf("owner %s is dead; bring %[1]s back or, if its disk is lost, %sforget it with %q",
			d.Owner.ID, beforeForgetting(c, b), cmdline.MembersForget.With(d.Owner.ID).AcceptingLoss())
	case d.Down:
		return text + fmt.Sprintf("owner %s sends no heartbeats; bring %[1]s back", d.Owner.ID)
	case d.Faulty:
		return text + faultyOwnerText(c, b)
	case d.Stalled != nil:
		discard := cmdline.PartitionDiscard.With(name, "--from", b.Node, "--copy", d.Stalled.GetIdentity())
		return text + fmt.Sprintf("its comparison with owner %s keeps failing (%s); fix that error, or check the "+
			"data on %[1]s and give the old copy up with %[3]q", d.Owner.ID, d.Detail, discard)
	}
	return text + d.Detail
}

// beforeForgetting names the steps without which "members forget" would be refused for a dead owner.
func beforeForgetting(c *snapshot.Cluster, b drain.Blocker) (steps string) {
	receives := func(n cluster.Node) bool {
		_, hasStore := n.Keeps(c.Topics[b.Partition.Topic].Store)
		return hasStore && n.ID != b.Node && n.Status == cluster.NodeAlive && !n.Draining
	}
	if !slices.ContainsFunc(c.Nodes, receives) {
		steps += "add a node for its partitions, then "
	}
	if a, _ := c.Assignment(*b.Partition); a.Moving() {
		steps += fmt.Sprintf("end the move with %q, which keeps its copy, then ", cancelCommand(c.Name(a.Partition)))
	}
	return steps
}

func faultyOwnerText(c *snapshot.Cluster, b drain.Blocker) string {
	p, owner := *b.Partition, b.Doubt.Owner
	text := b.Doubt.Detail
	if text == "" || b.Doubt.Stalled != nil && c.Live.Sessions[owner.ID].Damaged(p) {
		text = fmt.Sprintf("owner %s does not serve an intact copy", owner.ID)
	}
	if c.Topics[p.Topic].Store == "" {
		return text + fmt.Sprintf("; repair the partition on %s", owner.ID)
	}
	text += fmt.Sprintf("; start or repair the service on %s", owner.ID)
	others := *c // in a dry run, the leaving node is not draining yet
	others.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(n cluster.Node) bool { return n.ID == b.Node })
	to := eligibleNode(&others, c.Topics[p.Topic], owner)
	if to != "" && !owner.KeepsPartitions() && CanMoveWhileDown(c.Live.Sessions[owner.ID], p) {
		text += fmt.Sprintf(", or move it with %q", moveCommand(c.Name(p), to))
	}
	return text
}

// unconfirmedRemedy returns the command that gets an owner to confirm its copy, or "".
func unconfirmedRemedy(c *snapshot.Cluster, b drain.Blocker) cmdline.Command {
	if b.Doubt.Down {
		return restartAgent(b.Doubt.Owner)
	}
	return repairRemedy(c, cluster.Assignment{Partition: *b.Partition}, b.Doubt.Owner)
}

func diskFailingText(c *snapshot.Cluster, id cluster.NodeID) string {
	return fmt.Sprintf("node %s cannot check that its disk holds nothing that is needed (%s); repair the disk, or "+
		"stop the agent, wait until the node is dead, and forget it with %q",
		id, drain.DiskFault(c, id).GetDetail(), cmdline.MembersForget.With(id).AcceptingLoss())
}

func unopenedStoreText(c *snapshot.Cluster, id cluster.NodeID) string {
	return fmt.Sprintf("node %s cannot tell whether the data in %s is needed, because its configuration no longer has "+
		"that store; restore agent.stores and agent.stores_dir and restart the agent, or check the data yourself and "+
		"remove the directory", id, strings.Join(drain.UnopenedStores(c, id), " and "))
}

// noStatementText explains why a draining node has not yet declared that the cluster needs nothing on its disk. The
// text is used when the leader sees no other blocker.
func noStatementText(c *snapshot.Cluster, id cluster.NodeID) string {
	needs := c.Live.Sessions[id].Report.GetDeparture().GetNeeds()
	if len(needs) == 0 {
		return fmt.Sprintf("node %s has not checked its disk since its last move", id)
	}
	p := wire.PartitionFromProto(needs[0].GetPartition())
	switch owner := c.OldCopyOwners[id][p]; leaving.Kind(needs[0].GetKind()) {
	case leaving.Partitions:
		return fmt.Sprintf("node %s has not seen the end of its last move yet", id)
	case leaving.Requests, leaving.Queue:
		return fmt.Sprintf("node %s still has records to deliver", id)
	case leaving.Confirmation:
		if owner != "" {
			return fmt.Sprintf("node %s is asking owner %s to confirm its copy of %s", id, owner, c.Name(p))
		}
	}
	return fmt.Sprintf("node %s still has a copy of %s that may be needed (see: %s)", id, c.Name(p), copiesCommand(id))
}

// checkRejoined reports a decommissioned node that has registered again.
func (s status) checkRejoined(n cluster.Node) {
	if n.Rejoined {
		f := s.add(degraded, causeRejoined, copiesCommand(n.ID), "node %s was decommissioned, but has registered "+
			"again and may hold data that is needed; do not delete its data until it has left again", n.ID)
		f.Node = string(n.ID)
	}
}
