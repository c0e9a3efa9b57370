package extension

import (
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Replacement says that a store has accepted other files than those on which a partition was last served.
type Replacement struct {
	Partition cluster.PartitionID
	Directory string
	// At is when the store noticed the files.
	At time.Time
}

// ReplacementSource is a store that keeps its replacements until the cluster has recorded them. Its methods do no I/O.
type ReplacementSource interface {
	// Replacements returns up to limit replacements, in no particular order.
	Replacements(limit int) []Replacement
	// ForgetReplacement drops a replacement, unless a later one of the same partition has taken its place.
	ForgetReplacement(Replacement)
}
