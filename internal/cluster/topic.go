package cluster

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"
)

// Topic is the replicated record of a topic.
type Topic struct {
	ID         TopicID
	Name       string
	Partitions uint32
	// Parent is a placement hint: where possible, each partition avoids the node that owns the parent's partition with
	// the same index. It is zero if there is no parent.
	Parent TopicID
	// Retention is how long records are retained, by record time. Zero means forever.
	Retention time.Duration
	// CreatedAt is the creation time by the proposer's clock.
	CreatedAt time.Time
	// Store is the name of the store that holds the partitions. It is empty for the log.
	Store string
	// Follows means that each partition copies the records of the parent's partition with the same index.
	Follows bool
	// Adopted is the existing directory that became the topic's only partition. It is zero for other topics.
	Adopted AdoptedDirectory
	// Imported means that each partition began as an existing directory, which its first Assignment.Directory names.
	// Such a partition is created empty only if an operator replaces that partition by name.
	Imported bool
	// Directory is the path at which moves put adopted data on any host. If it is empty, they use the agent's
	// stores_dir. A move to another path replaces it once the destination serves.
	Directory string
	// Require restricts the nodes on which partitions are placed.
	Require Constraints
	// BalanceOff means that only drains and operators move the partitions.
	BalanceOff bool
	// MaxPause is the longest predicted pause with which a move may freeze a partition. Zero is unlimited.
	MaxPause time.Duration
	// ManualCutover means that every move of the topic waits for an operator before it freezes.
	ManualCutover bool
	// EmptyUnlogged means that a move may empty the unlogged relations of a PostgreSQL server, as a crash does.
	EmptyUnlogged bool
	// Unit is the systemd unit of the server's package, in which it runs on every host, always at Adopted.Path. It is
	// empty if the agent runs the server.
	Unit string
}

// AdoptedDirectory is an existing directory on a node that was adopted as a partition.
type AdoptedDirectory struct {
	Node NodeID
	Path string
}

// ValidateDirectory returns a ReasonInvalid error unless path is a clean, absolute path that a topic could adopt.
func ValidateDirectory(path string) error {
	if !filepath.IsAbs(path) || filepath.Clean(path) != path || len(path) > MaxDirectoryLen ||
		strings.ContainsFunc(path, unicode.IsControl) {
		return Invalid("directory", "%q is not a clean, absolute directory path, such as /var/lib/redis", path)
	}
	return nil
}

// CleanDirectory normalizes an absolute path, for example by removing the trailing slash that shell completion adds. A
// path with ".." is left unchanged, because cleaning it could change its meaning after a symlink.
func CleanDirectory(dir string) string {
	if !path.IsAbs(dir) || slices.Contains(strings.Split(dir, "/"), "..") {
		return dir
	}
	return path.Clean(dir)
}

// MaxDirectoryLen bounds the path of an adopted directory.
const MaxDirectoryLen = 1000
