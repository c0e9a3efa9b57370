package partitionlog

import "github.com/naradctl/naradctl-plane/internal/cluster"

// This file keeps released API that this module no longer uses itself.

// Partition returns the partition that the log stores.
func (l *Log) Partition() cluster.PartitionID { return l.p }

// CommittedOffset returns a group's committed offset, and whether the group exists.
func (l *Log) CommittedOffset(group string) (cluster.Offset, bool) {
	offset, _, ok := l.Position(group)
	return offset, ok
}

// CommitOffset durably advances a group's committed offset.
func (l *Log) CommitOffset(group string, off cluster.Offset) error { return l.Commit(group, off, nil) }

// EnsureGroup creates a group if necessary and returns its committed offset.
func (l *Log) EnsureGroup(group string) (cluster.Offset, error) {
	if offset, ok := l.CommittedOffset(group); ok {
		return offset, l.usable()
	}
	err := l.CommitOffset(group, 0)
	offset, _ := l.CommittedOffset(group)
	return offset, err
}
