// Package copies decides what becomes of each copy of a partition that its node does not serve. Deletions, drains,
// "cluster partition discard", listings, status and metrics all use the verdict of Judge. Its default is to keep.
//
// The package gathers no facts and takes no steps: transfer and nodeagent do. testdata/decisions.md lists its verdicts.
package copies

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Facts is what a node knows about one of its copies. The zero value of each field means unknown, which never counts as
// evidence. Kind and Reason may be derived from the node's cached view. Step and Refusal need a linearizable read.
type Facts struct {
	Self cluster.NodeID
	Copy store.Copy
	// Queue means that the copy is the partition's ingress queue. It has no Place.
	Queue bool
	// Service means that the data has no records that could be salvaged.
	Service bool
	// Busy means that a running move to this node controls the partition.
	Busy bool

	Topic TopicState
	// Absence explains a topic that is Missing. Uncovered means that the copy may have data from after its deletion.
	Absence   cluster.Absence
	Uncovered bool
	// Assignment is nil if the topic does not exist, and in the view of a node that has no role in the partition.
	Assignment *cluster.Assignment
	// OwnerAlive and OwnerDamaged are the controllers' view of the owner.
	OwnerAlive, OwnerDamaged bool

	// Departure is the latest move that read the copy, and Arrival the move that wrote it but did not complete.
	Departure Departure
	Arrival   Arrival
}

// TopicState says whether a copy's topic exists.
type TopicState uint8

// The values of TopicState.
const (
	// Unknown means that the view is not current, or that restored controllers have not heard of the partition.
	Unknown TopicState = iota
	Exists
	// Unlisted means that the view lacks the topic, and the controllers have not been asked why.
	Unlisted
	// Missing means that the controllers have confirmed that the topic does not exist.
	Missing
)

// Departure describes a move away from a copy. It is zero if the copy has no outbound marker.
type Departure struct {
	Move cluster.MoveID
	// Current means that the move is in progress. Outcome is nil until it ends, and once the controllers forget it.
	Current bool
	Outcome *cluster.Outcome
	Audit   cluster.Audit
	// Doubt is why the owner did not confirm its copy when it was last asked. Stalled is why the audit or that
	// confirmation has failed for a minute.
	Doubt, Stalled string
	// Refused means that Doubt is the owner's answer, rather than the lack of one.
	Refused bool
	// Salvaged means that the copy's records were appended to the topic, except for those that Damage describes.
	Salvaged bool
	Damage   string
	// ReturnUnaudited means that the data has since moved back to this node, and that audit has not passed yet.
	ReturnUnaudited bool
	// Held means that the copy is adopted data that needs no further audit, and waits for reclaim_adopted_after.
	// Evicted means that its disk space is needed.
	Held, Evicted bool
}

// Arrival describes the move that wrote a staged copy, or a copy whose flip was rolled back.
type Arrival struct {
	Move   cluster.MoveID
	Source cluster.NodeID
	// Current means that the move is in progress.
	Current bool
	// Complete means that a service's files were all copied once. Guarded means that the source was frozen with its
	// latest writes only in memory. Adopted means that deleting the topic keeps its data.
	Complete, Guarded, Adopted bool
	// FromSource and FromOwner say whether those nodes still have the data that the move read.
	FromSource, FromOwner Answer
}

// Answer is a node's statement about the data that a move read.
type Answer uint8

// The values of Answer.
const (
	NotAsked Answer = iota
	// Intact means that the node has the data, or files that descend from it.
	Intact
	// Lost means that the node knows that writes are gone.
	Lost
	// Serves means that the owner serves a copy, but cannot tell where it came from.
	Serves
	// NoCopy means that the node has a later copy, or none.
	NoCopy
	// Closing means that the node is still closing the copy of a deleted topic.
	Closing
	// Refuses means that the node's copy is damaged or not served.
	Refuses
	// Silent means that the node did not answer.
	Silent
)

// WithRead returns f with the results of a linearizable read. a and owner are nil if the topic does not exist.
func (f Facts) WithRead(a *cluster.Assignment, owner *cluster.Node, damaged bool) Facts {
	f.Topic, f.Assignment, f.OwnerDamaged = Missing, a, damaged
	if a != nil {
		f.Topic = Exists
	}
	f.OwnerAlive = owner != nil && owner.Status == cluster.NodeAlive
	return f
}

func (f Facts) owned() bool { return f.Assignment != nil && f.Assignment.Owner == f.Self }

func (f Facts) targeted() bool { return f.Assignment != nil && f.Assignment.Target == f.Self }

func (f Facts) unconfirmed() bool { return f.Assignment != nil && f.Assignment.Unconfirmed }

// ownerInDoubt reports whether the owner's copy may be lost or incomplete.
//
// Invariant I9: a dead owner's disk may be lost, and another copy is then the best remaining one. The same holds until
// a damaged copy is repaired.
func (f Facts) ownerInDoubt() bool { return !f.OwnerAlive || f.OwnerDamaged }

func (d Departure) ended(kind cluster.OutcomeKind) bool {
	return d.Outcome != nil && d.Outcome.Kind == kind
}

// forgotten reports whether the copy has a marker of a move that the controllers do not know.
func (d Departure) forgotten() bool { return d.Move != 0 && !d.Current && d.Outcome == nil }
