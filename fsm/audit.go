package fsm

import (
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// reportAudit records an audit's result in the move history. A move that is no longer in the history is ignored: the
// source decides from its own journal whether to delete its copy.
func (st *state) reportAudit(c *storagev1.ReportAudit) Result {
	p, move := partitionOf(c.GetPartition()), cluster.MoveID(c.GetMoveId())
	result := cluster.Audit{State: cluster.AuditState(c.GetState()), Detail: c.GetDetail()}
	for i, e := range slices.Backward(st.ended) {
		if e.record.MoveID != move || e.record.Partition != p {
			continue
		}
		if string(e.record.Source) != c.GetNodeId() {
			return refused(cluster.Invalid("node_id", "%s is not the source of move %d of %s (%s is)",
				c.GetNodeId(), move, st.partitionName(p), e.record.Source))
		}
		if e.record.Audit != result {
			st.ended[i].record.Audit = result
			st.set(keyEnded(e.revision, p), marshal(endedRecord(st.ended[i].record)))
			st.forceSilentRevision()
			if st.has(feature.AuditFailedEvents) && result.State == cluster.AuditFailed {
				st.event(cluster.EventAuditFailed, st.partitionName(p), result.Detail,
					fmt.Sprintf("%s keeps its copy from move %d to %s", e.record.Source, move, e.record.Destination),
					e.record.Source, e.record.Destination)
			}
		}
		break
	}
	return Result{}
}
