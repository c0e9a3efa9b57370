package fsm

import (
	"fmt"
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
)

// cancelDrainMoves cancels the moves that the planner has started off a node since its drain began. n is the record
// from before the drain's end. An operator's move is not part of the drain, and neither is a return to another node.
func (st *state) cancelDrainMoves(n cluster.Node) {
	if !st.has(feature.DrainCancellation) || !n.Draining || st.owned[n.ID] == 0 {
		return
	}
	for _, topic := range slices.Sorted(maps.Keys(st.assignments)) {
		for _, a := range st.assignments[topic] {
			// A decommission inherits the moves of the evacuation that it replaces.
			inherited := st.has(feature.DecommissionInMaintenance) && a.Reason == cluster.DrainReason(n.ID)
			// The move of a stranded service is not cancelled, because the service is down until that move completes.
			if a.Owner == n.ID && a.Moving() && (cluster.Revision(a.MoveID) > n.DrainRevision || inherited) &&
				a.Origin() != cluster.ByOperator && a.Target != a.Home && !a.Failure.Stranded {
				st.putAssignment(st.withoutMove(a))
			}
		}
	}
}

// checkStillDraining refuses a drain's move that was proposed before the drain was cancelled, and is applied after it.
func (st *state) checkStillDraining(a cluster.Assignment, reason string) *cluster.Error {
	if !st.has(feature.DrainCancellation) || reason != cluster.DrainReason(a.Owner) || st.nodes[a.Owner].Draining {
		return nil
	}
	return cluster.Blocked("the drain has ended", "partition %s stays on %s, which is not draining any more",
		st.partitionName(a.Partition), a.Owner)
}

// noteDropped records why a's move is cancelled, if an operator started it and did not ask for its cancellation.
func (st *state) noteDropped(a cluster.Assignment, why string) {
	if st.has(feature.DrainCancellation) && a.Moving() && a.Origin() == cluster.ByOperator {
		st.event(cluster.EventMoveCancelled, st.partitionName(a.Partition), why,
			fmt.Sprintf("move %d from %s to %s", a.MoveID, a.Owner, a.Target), a.Owner, a.Target)
	}
}
