package dataplane

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Log is an open partition log. What its methods do is said at partitionlog.Log. Two values are equal iff they are the
// same opening of it.
type Log interface {
	Append(ctx context.Context, records []store.Record) (first cluster.Offset, err error)
	Read(from cluster.Offset, maxRecords int, maxBytes cluster.Bytes) ([]store.Record, error)
	HWM() cluster.Offset
	LogStart() cluster.Offset
	Epoch() cluster.Epoch
	OffsetAt(ms int64) (cluster.Offset, error)
	Changed() <-chan struct{}

	// Consumer groups.
	Position(group string) (cluster.Offset, cluster.OffsetRanges, bool)
	Commit(group string, offset cluster.Offset, acked cluster.OffsetRanges) error
	Use(group string) bool
	Groups() []partitionlog.Group
	DeleteGroup(group string) (bool, error)
	ResetGroup(group string, to cluster.Offset, dry bool) (partitionlog.Reset, error)

	// Following: Followed and Follow are for a log that does, GoOn and Hold for one that is followed.
	Followed() (partitionlog.Mark, bool)
	Follow(m partitionlog.Mark) error
	GoOn(follower cluster.TopicID, history uint64, from cluster.Offset) partitionlog.Reading
	Hold(follower cluster.TopicID, from cluster.Offset) error

	// Filling: Beyond is for the follower, the others are for the log that has lost records.
	Beyond(history uint64, parted cluster.Offset) (from, until cluster.Offset)
	BeginFill(ctx context.Context, f partitionlog.Fill) error
	AppendFill(ctx context.Context, records []store.Record) error
	SkipFill(n uint64) error
	Filling() (f partitionlog.Fill, restored uint64, ok bool)
}

// lossTracker is an optional interface of a Log. Without it, only the latest loss of a followed log is known.
type lossTracker interface {
	Losses(follower cluster.TopicID) []string
	Restored(follower cluster.TopicID, history uint64) uint64
	Missing(losses []string) (cluster.OffsetRanges, uint64)
}

var _ lossTracker = (*partitionlog.Log)(nil)

// Logs returns the open log of a partition; NOT_OWNER when it is not served here.
type Logs func(cluster.PartitionID) (Log, error)

// StoreLogs returns the logs of the embedded store. missing is told of each partition that was asked for and is not
// open.
func StoreLogs(s *partitionlog.Store, missing func(cluster.PartitionID)) Logs {
	return func(p cluster.PartitionID) (Log, error) {
		l, err := s.Log(p)
		if err != nil {
			missing(p)
			return nil, err
		}
		return l, nil
	}
}
