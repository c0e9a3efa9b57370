package fsm

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// reportAudit records a result in the history of moves. The source's own journal decides about its copy, so a move that
// has left the history needs no record.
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
			st.forceRevision()
		}
		break
	}
	return Result{}
}
