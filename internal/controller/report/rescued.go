package report

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// checkRescuedCopies reports the copies that a node keeps because the source of their move may have lost writes. The
// owner has accepted other writes since, so only an operator can merge the two.
func (s status) checkRescuedCopies(n cluster.Node, r *planev1.HeartbeatRequest) {
	for _, c := range r.GetRescuedCopies() {
		p := wire.PartitionFromProto(c.GetPartition())
		topic, exists := s.Topics[p.Topic]
		if !exists || !c.GetKept() {
			continue
		}
		adopt := fmt.Sprintf("naradctl-plane store adopt rescued-%d --store %s --node %s --dir %s --start",
			c.GetIdentity(), topic.Store, n.ID, shellWord(c.GetDirectory()))
		discard := fmt.Sprintf("naradctl-plane cluster partition discard %s --from %s --copy %d",
			s.Name(p), n.ID, c.GetIdentity())
		advice := fmt.Sprintf(`start it as another topic and take what is missing, or serve it with "store replace" `+
			"once %s is the owner", n.ID)
		if !s.ownerInDoubt(p) {
			advice += fmt.Sprintf(", or delete it with %q", discard)
		}
		f := s.add(degraded, causeWritesLost, adopt, "partition %s may lack acknowledged writes: %s; node %s keeps "+
			"the move's copy in %s: %s", s.Name(p), c.GetReason(), n.ID, c.GetDirectory(), advice)
		f.Node = string(n.ID)
	}
}

// SpareCopy is a copy of a service's partition on a live node, which outlasts the loss of the owner's.
type SpareCopy struct {
	Partition     cluster.PartitionID
	Owner, Holder cluster.NodeID
	// Listed means that the copy is quarantined. That of a move's destination is only after a replacement.
	Listed bool
}

// advice says what the copy holds, and how to reach it.
func (c SpareCopy) advice(partition string) string {
	if c.Listed {
		return fmt.Sprintf("%s has an earlier copy of %s, which may be newer than the backup: %q shows its directory",
			c.Holder, partition, copiesCommand(c.Holder))
	}
	return fmt.Sprintf("an unfinished move of %s may have left newer data on %s, which %q lists after the "+
		"replacement (--fresh needs no backup)", partition, c.Holder, copiesCommand(c.Holder))
}

// spareCopyAdvice describes the spare copies of the first of a node's partitions that has any.
func (s status) spareCopyAdvice(owner cluster.NodeID) (text string) {
	var first cluster.PartitionID
	for _, c := range s.SpareCopies {
		if c.Owner == owner && (text == "" || c.Partition == first) {
			first = c.Partition
			text += "; " + c.advice(s.Name(first))
		}
	}
	return text
}

// checkSpareCopies notes the copies that destinations keep because a live owner does not serve its partition.
func (s status) checkSpareCopies(owner cluster.Node) {
	problems := healthOf(s.Live.Sessions[owner.ID].Report).GetProblems()
	for _, c := range s.SpareCopies {
		if c.Owner == owner.ID && !c.Listed && slices.ContainsFunc(problems, func(p *planev1.HealthProblem) bool {
			return p.GetPartition() != nil && wire.PartitionFromProto(p.GetPartition()) == c.Partition
		}) {
			name := s.Name(c.Partition)
			s.note("if the files of %s on %s are lost, run \"naradctl-plane store replace %[1]s --node %[2]s --dir "+
				"DIRECTORY\" with a backup; %[3]s", name, owner.ID, c.advice(name))
		}
	}
}

// awaitedOwner explains a drain that waits only for staged copies of ended moves, which "cluster partition copies" does
// not list. It returns "" in any other case.
func awaitedOwner(c *snapshot.Cluster, node cluster.NodeID) string {
	r := c.Live.Sessions[node].Report
	staged := slices.DeleteFunc(slices.Clone(r.GetRescuedCopies()), (*planev1.SetAsideCopy).GetKept)
	if len(staged) == 0 || len(staged) < int(r.GetQuarantined()) {
		return ""
	}
	name := "a deleted topic"
	if p := wire.PartitionFromProto(staged[0].GetPartition()); c.Topics[p.Topic].Name != "" {
		name = c.Name(p)
	}
	return fmt.Sprintf("an ended move's copy of %s in %s is kept until the owner confirms that it serves the "+
		"original, or is replaced", name, staged[0].GetDirectory())
}

// isRescued reports whether a heartbeat lists c as a rescued copy.
func isRescued(r *planev1.HeartbeatRequest, c *planev1.SetAsideCopy) bool {
	return slices.ContainsFunc(r.GetRescuedCopies(), func(k *planev1.SetAsideCopy) bool {
		return k.GetIdentity() == c.GetIdentity() &&
			wire.PartitionFromProto(k.GetPartition()) == wire.PartitionFromProto(c.GetPartition())
	})
}

var plainWord = regexp.MustCompile(`^[\w./-]+$`)

// shellWord quotes text for a POSIX shell if necessary.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
