package store

import "github.com/naradctl/naradctl-plane/internal/cluster"

// Aliases that let other modules name the types in this package's API, and so implement [PartitionStore].
type (
	// TopicID identifies a topic.
	TopicID = cluster.TopicID
	// PartitionID identifies a partition by Topic and Index.
	PartitionID = cluster.PartitionID
	// MoveID identifies a move.
	MoveID = cluster.MoveID
	// Handoff numbers the freeze attempts of a move.
	Handoff = cluster.Handoff
	// Epoch is the version of a partition's assignment.
	Epoch = cluster.Epoch
	// Offset is a position in a partition.
	Offset = cluster.Offset
	// OffsetRange is a half-open range of offsets.
	OffsetRange = cluster.OffsetRange
	// OffsetRanges is a sorted list of disjoint ranges.
	OffsetRanges = cluster.OffsetRanges
	// Bytes is a size in bytes.
	Bytes = cluster.Bytes
	// Error is an error with a Reason on which callers branch.
	Error = cluster.Error
	// Reason classifies an Error.
	Reason = cluster.Reason
)

// The reasons that a store returns.
const (
	ReasonInvalid  = cluster.ReasonInvalid
	ReasonNotFound = cluster.ReasonNotFound
	ReasonNotOwner = cluster.ReasonNotOwner
	ReasonNoLeader = cluster.ReasonNoLeader
	ReasonFrozen   = cluster.ReasonFrozen
	ReasonBlocked  = cluster.ReasonBlocked
	ReasonLimit    = cluster.ReasonLimit
	ReasonCorrupt  = cluster.ReasonCorrupt
)

// ReasonOf returns the reason of the first *Error in err's chain, or zero.
func ReasonOf(err error) Reason { return cluster.ReasonOf(err) }
