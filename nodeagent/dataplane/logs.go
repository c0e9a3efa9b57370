package dataplane

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Log is an open partition log; see partitionlog.Log for the methods. Two values are equal only if the log was not
// closed and reopened between them.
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

	// Following. Followed and Follow apply to a follower's log, GoOn and Hold to its parent's.
	Followed() (partitionlog.Mark, bool)
	Follow(m partitionlog.Mark) error
	GoOn(follower cluster.TopicID, history uint64, from cluster.Offset) partitionlog.Reading
	Hold(follower cluster.TopicID, from cluster.Offset) error

	// Filling. Beyond applies to the follower's log, the others to the parent that has lost records.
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

// Logs returns a partition's open log, or NOT_OWNER if it is not served here.
type Logs func(cluster.PartitionID) (Log, error)

// StoreLogs returns the Logs of s. It calls missing for each requested partition that is not open.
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

// isHandoff reports whether a log has refused a change because it is frozen or closed. Nothing has changed, and the
// partition's next owner will accept it.
func isHandoff(err error) bool {
	reason := cluster.ReasonOf(err)
	return reason == cluster.ReasonFrozen || reason == cluster.ReasonNotOwner
}
