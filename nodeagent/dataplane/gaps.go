package dataplane

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// gapTracker is an optional interface of a Log. Without this interface, a group never learns of lost records whose
// placeholders expire unread.
type gapTracker interface {
	NoteGaps(records []store.Record) error
	TakeExpiredGaps(group string) cluster.OffsetRanges
}

var _ gapTracker = (*partitionlog.Log)(nil)

// noteGaps records the placeholders of lost records in a batch copied from another log. Call it before the append.
func noteGaps(l Log, records []store.Record) error {
	if tracker, ok := l.(gapTracker); ok {
		return tracker.NoteGaps(records)
	}
	return nil
}

// skipExpired moves a group to the log start, and reports the lost offsets that it skips. The caller holds g.mu.
func (o *ownedPartition) skipExpired(g *group, b *budget) {
	start := o.log.LogStart()
	g.mu.res.advance(start)
	if tracker, ok := o.log.(gapTracker); ok && start != g.mu.logStart {
		g.mu.logStart = start
		lineage := historiesOf(o.log) // taking the gaps may drop their notes
		b.lost = append(b.lost, lossToWire(o.partition, lineage, tracker.TakeExpiredGaps(g.name))...)
	}
}

// lossOf describes runs of placeholders in l, which may be nil.
func lossOf(p cluster.PartitionID, l Log, lost cluster.OffsetRanges) []*nodev1.RecordRange {
	if len(lost) == 0 {
		return nil
	}
	return lossToWire(p, historiesOf(l), lost)
}

func historiesOf(l Log) []string {
	if l, ok := l.(repairableLog); ok {
		return l.Lineage()
	}
	return nil
}

// lossToWire marks each run of placeholders as estimated, unless the log's lineage shows that it is exact.
func lossToWire(p cluster.PartitionID, lineage []string, lost cluster.OffsetRanges) []*nodev1.RecordRange {
	out := rangesToWire(p, lost)
	for i, r := range lost {
		out[i].Estimated = !partitionlog.IsExactLoss(lineage, r)
	}
	return out
}
