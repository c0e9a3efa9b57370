// Package errtext adds information to a store's messages that the released store interfaces cannot carry. A store knows
// a partition only by its topic's ID, so the agent replaces that ID with the name wherever an error leaves the process.
// A check returns only strings, so codes and suggested commands are passed separately as Findings.
//
// The package never rewords a message.
package errtext

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Names returns the name of a topic, or "" if it is unknown.
type Names func(cluster.TopicID) string

// Only returns the Names that knows a single topic.
func Only(id cluster.TopicID, name string) Names {
	return func(other cluster.TopicID) string {
		if other == id {
			return name
		}
		return ""
	}
}

// Partition returns "topic/index", or the numeric ID if the topic is unknown.
func (n Names) Partition(p cluster.PartitionID) string {
	if name := n(p.Topic); name != "" {
		return cluster.FormatPartition(name, p.Index)
	}
	return p.String()
}

// numbered matches a partition's numeric ID. The pattern requires the word "partition", because paths and WAL positions
// look like IDs too.
var numbered = regexp.MustCompile(`\bpartition (\d+)/(\d+)\b`)

// ReplaceIDs replaces the IDs of partitions with their names.
func (n Names) ReplaceIDs(text string) string {
	if !strings.Contains(text, "partition ") {
		return text
	}
	return numbered.ReplaceAllStringFunc(text, func(match string) string {
		m := numbered.FindStringSubmatch(match)
		id, err := strconv.ParseUint(m[1], 10, 64)
		if name := n(cluster.TopicID(id)); err == nil && name != "" {
			return "partition " + name + "/" + m[2]
		}
		return match
	})
}
