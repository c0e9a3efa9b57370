package report

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// brief tells groupFindings how a finding relates to other findings, and how to summarize the finding. With the zero
// value, the finding forms a group of its own, with its own text and command.
type brief struct {
	// explains lists the conditions that the finding is the cause of.
	explains []causalLink
	// follows lists the conditions that would make the finding a mere consequence, the most likely first.
	follows []causalLink
	// resembles lists conditions that identify other instances of the same cause. Findings that share such a condition
	// form one group, which is shown under its first finding.
	resembles []causalLink
	// harms lists the partitions that clients cannot fully use.
	harms []partitionEffect

	// cause replaces the finding's text, without remedies. details are further lines if the finding leads its group.
	cause   string
	details []string
	// also replaces cause if the finding is a consequence. A covered consequence needs no line at all.
	also    string
	covered bool

	// step is the next step in words. command replaces the finding's command. manual means that the group shows no
	// command.
	step    string
	command cmdline.Command
	manual  bool
	// runbook replaces the page for the finding's cause.
	runbook string
	// urgent makes the step and the runbook of a consequence those of its group.
	urgent bool
}

// causalLink is a condition that connects a cause with its consequences. Its name is that of a node, a partition or a
// command, or is empty.
type causalLink struct {
	kind linkKind
	name string
}

type linkKind int

const (
	nodeDown       linkKind = iota // the node is dead or silent; without a name, any node is
	nodeFaulty                     // the node cannot work, for example because its disk fails
	nodeUnhealthy                  // the node or one of its partitions has an outage
	nodeFull                       // one of the node's disks lacks space or inodes
	diskHigh                       // the named disk is above the high mark
	voterInactive                  // a voting controller is missing or does not take part
	partitionDown                  // the partition is not served
	startFailed                    // the partition's service did not start after a move
	auditFailed                    // the node keeps a copy after a failed audit
	awaitingClaims                 // partitions are unconfirmed after a restore
	movesBlocked                   // the node's drain is blocked; without a name, other moves are
	sameError                      // a node reports one error for several partitions
	sameCommand                    // the finding has this next command
)

func (k linkKind) of(name string) causalLink { return causalLink{k, name} }

func (k linkKind) on(node cluster.NodeID) causalLink { return causalLink{k, string(node)} }

func (k linkKind) at(p cluster.PartitionID) causalLink { return causalLink{k, p.String()} }

func when(conditions ...causalLink) []causalLink { return conditions }

// explain attaches a brief to a finding.
func (s status) explain(f *planev1.StatusFinding, b brief) *planev1.StatusFinding {
	s.briefs[f] = b
	return f
}
