package cluster

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"
)

// AgentLevel is the feature level that an agent reports in its heartbeats. Level 2 added follower topics, level 3
// retention updates and rollbacks after the flip, and level 4 audits and deletion on evidence. Agents before level 2
// report zero.
const AgentLevel = 4

// Topic is the replicated record of a topic.
type Topic struct {
	ID         TopicID
	Name       string
	Partitions uint32
	// Parent is a placement hint: each partition is kept off the node that holds the parent's
	// partition of the same index, where that costs nothing. Zero when there is none.
	Parent TopicID
	// Retention is how long records are kept, by record time. Zero keeps them for ever.
	Retention time.Duration
	// CreatedAt is the proposer's clock, for people.
	CreatedAt time.Time
	// Store is what keeps the partitions; empty for the log.
	Store string
	// Follows says that each partition takes the records of the parent's partition of the same index.
	Follows bool
	// Adopted is where the files of its one partition were before it; zero for others.
	Adopted AdoptedDirectory
	// Require restricts the nodes on which partitions are placed.
	Require Constraints
	// BalanceOff means that only drains and operators move the partitions.
	BalanceOff bool
	// MaxPause is the longest predicted pause with which a move may freeze a partition. Zero is unlimited.
	MaxPause time.Duration
}

// AdoptedDirectory is one that was there before its partition.
type AdoptedDirectory struct {
	Node NodeID
	Path string
}

// ValidateDirectory returns a ReasonInvalid error when path can't be adopted on any host.
func ValidateDirectory(path string) error {
	if !filepath.IsAbs(path) || filepath.Clean(path) != path || len(path) > MaxDirectoryLen ||
		strings.ContainsFunc(path, unicode.IsControl) {
		return Invalid("directory", "%q is not a clean, absolute directory path, such as /var/lib/redis", path)
	}
	return nil
}

// CleanDirectory takes out of a path what means nothing, such as the slash that a shell's completion adds. One with
// ".." stays as it is: behind a link that leads elsewhere.
func CleanDirectory(dir string) string {
	if !path.IsAbs(dir) || slices.Contains(strings.Split(dir, "/"), "..") {
		return dir
	}
	return path.Clean(dir)
}

// MaxDirectoryLen bounds the path of an adopted directory.
const MaxDirectoryLen = 1000
