package report

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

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

// standbyRemedy returns the command that promotes the standby of a partition's warm move, or "" if there is none.
func (s status) standbyRemedy(p cluster.PartitionID) string {
	a, _ := s.Assignment(p)
	target, _ := s.Node(a.Target)
	progress, _ := s.Live.Progress(a)
	complete := progress.Warm && progress.Passes > 0
	if !a.Moving() || !complete || target.Status != cluster.NodeAlive {
		return ""
	}
	return fmt.Sprintf("naradctl-plane store replace %s --node %s --standby", s.Name(p), a.Target)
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

// awaitedOwner explains a drain that waits only for abandoned copies. It returns "" in any other case.
func awaitedOwner(c *snapshot.Cluster, node cluster.NodeID) string {
	r := c.Live.Sessions[node].Report
	staged := slices.DeleteFunc(slices.Clone(Copies(r).GetNamed()), func(k *planev1.SetAsideCopy) bool {
		return copies.Kind(k.GetKind()) != copies.Abandoned
	})
	if len(staged) == 0 || Copies(r).GetCounts()[string(copies.Abandoned)] < r.GetQuarantined() {
		return ""
	}
	name := "a deleted topic"
	if p := wire.PartitionFromProto(staged[0].GetPartition()); c.Topics[p.Topic].Name != "" {
		name = c.Name(p)
	}
	return fmt.Sprintf("an ended move's copy of %s in %s is kept until the owner confirms that it serves the "+
		"original, or is replaced", name, staged[0].GetDirectory())
}

var plainWord = regexp.MustCompile(`^[\w./-]+$`)

// shellWord quotes text for a POSIX shell if necessary.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
