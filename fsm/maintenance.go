package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// An evacuation is a drain during maintenance that does not remove the node. Each move off the node records it as the
// partition's Home, and the planner moves the partition back once the maintenance has ended.

// inMaintenance returns the refusal to decommission a node that is in maintenance.
func inMaintenance(n cluster.Node) *cluster.Error {
	return cluster.Blocked("node "+string(n.ID)+" is in maintenance",
		"node %s is in maintenance, and cannot be decommissioned (override: cluster maintenance stop %s)", n.ID, n.ID)
}

// maintenanceForbidsDrain reports whether the level is too low to decommission n during its maintenance.
func (st *state) maintenanceForbidsDrain(n cluster.Node) bool {
	return n.Maintenance && !n.Decommissioning() && !st.has(feature.DecommissionInMaintenance)
}

// awaitsUpgrade is inMaintenance with advice that does not move partitions back to the node.
func awaitsUpgrade(n cluster.Node) *cluster.Error {
	return cluster.Blocked("node "+string(n.ID)+" is in maintenance, and the upgrade is not finished",
		"node %s is in maintenance, and cannot be decommissioned before the upgrade is finished: run %q, or end the "+
			"maintenance with %q", n.ID, cmdline.Upgrade.With("--finish"),
		cmdline.MaintenanceStop.With(n.ID, "--no-return"))
}

func (st *state) setMaintenance(c *storagev1.SetMaintenance) Result {
	n, ok := st.nodes[cluster.NodeID(c.GetNodeId())]
	switch {
	case !ok:
		return refused(cluster.NoNode(cluster.NodeID(c.GetNodeId())))
	case !c.GetMaintenance():
		st.endMaintenance(n, c)
	case c.GetEvacuate():
		return st.evacuate(n, c)
	case !n.Maintenance || n.MaintenanceReason != c.GetReason():
		n.Maintenance, n.MaintenanceReason = true, c.GetReason()
		st.event(cluster.EventMaintenanceBegun, string(n.ID), c.GetReason(), "", n.ID)
		st.putNode(n)
	}
	return Result{}
}

// evacuate starts a node's evacuation. A running evacuation only gains c's reason, OverridePins and Force.
func (st *state) evacuate(old cluster.Node, c *storagev1.SetMaintenance) Result {
	if err := st.checkEvacuation(old); err != nil {
		return refused(err)
	}
	n := old
	if !n.Evacuating {
		n.Maintenance, n.Draining, n.Evacuating, n.DrainRevision = true, true, true, st.next
	}
	n.MaintenanceReason = cmp.Or(c.GetReason(), n.MaintenanceReason)
	n.DrainOverridesPins = n.DrainOverridesPins || c.GetOverridePins()
	n.EvacuationForced = n.EvacuationForced || c.GetForce()
	if old.Evacuating && n.MaintenanceReason == old.MaintenanceReason &&
		n.DrainOverridesPins == old.DrainOverridesPins && n.EvacuationForced == old.EvacuationForced {
		return Result{}
	}
	result := "evacuating " + partitions(st.owned[n.ID])
	if n.DrainOverridesPins {
		result += "; pins are overridden"
	}
	if n.EvacuationForced {
		result += "; a loss of the quorum is accepted"
	}
	st.event(cluster.EventMaintenanceBegun, string(n.ID), c.GetReason(), result, n.ID)
	st.putNode(n)
	return Result{}
}

func (st *state) checkEvacuation(n cluster.Node) *cluster.Error {
	if n.Decommissioning() {
		return cluster.Blocked("node "+string(n.ID)+" is being decommissioned",
			"node %s is being decommissioned (override: cluster decommission %[1]s --cancel)", n.ID)
	}
	return st.checkReceivers(map[cluster.NodeID]bool{n.ID: true})
}

// EvacuationRefusal returns why the state machine would refuse to evacuate a node, or nil.
func (r Reader) EvacuationRefusal(n cluster.Node) *cluster.Error { return r.st.checkEvacuation(n) }

// Away returns the number of partitions that have a node as their home.
func (r Reader) Away(id cluster.NodeID) int { return r.st.away[id] }

// endMaintenance ends a node's maintenance and any evacuation, but not a decommission. With NoReturn, the evacuated
// partitions do not move back, even if the maintenance had already ended.
func (st *state) endMaintenance(n cluster.Node, c *storagev1.SetMaintenance) {
	if n.Evacuating {
		st.cancelDepartures(n.ID)
		st.cancelDrainMoves(n) // those of partitions that have another home
		n.Draining, n.DrainRevision, n.DrainOverridesPins = false, 0, false
		n.Evacuating, n.EvacuationForced = false, false
	}
	result := ""
	switch away := st.away[n.ID]; {
	case c.GetNoReturn() && away > 0:
		result = "not returning " + partitions(away)
		st.abandonReturns(n.ID)
	case !n.Maintenance:
		return
	case away > 0:
		result = "returning " + partitions(away)
	}
	n.Maintenance, n.MaintenanceReason, n.DrainOverridesMaintenance = false, "", false
	st.event(cluster.EventMaintenanceEnded, string(n.ID), c.GetReason(), result, n.ID)
	st.putNode(n)
}

// awayFrom returns the assignments that have a node as their home, in partition order.
func (st *state) awayFrom(id cluster.NodeID) (out []cluster.Assignment) {
	if st.away[id] == 0 {
		return nil
	}
	for _, topic := range slices.Sorted(maps.Keys(st.assignments)) {
		for _, a := range st.assignments[topic] {
			if a.Home == id {
				out = append(out, a)
			}
		}
	}
	return out
}

// cancelDepartures cancels an evacuation's unfinished moves, which would only be followed by their returns.
func (st *state) cancelDepartures(id cluster.NodeID) {
	for _, a := range st.awayFrom(id) {
		if a.Owner == id && a.Moving() && !a.Failure.Stranded {
			st.noteDropped(a, "the evacuation has ended")
			a.ManualCutover = false
			st.putAssignment(st.withoutMove(a))
		}
	}
}

// abandonReturns clears the Home of every partition that would return to a node. Moves in flight continue.
func (st *state) abandonReturns(id cluster.NodeID) {
	for _, a := range st.awayFrom(id) {
		a.Home = ""
		st.putAssignment(a)
	}
}

// homeAfter returns a's home once the move that c requests has started.
func (st *state) homeAfter(a cluster.Assignment, c *storagev1.SetTarget) cluster.NodeID {
	switch {
	case c.GetPin():
		return ""
	case st.nodes[a.Owner].Evacuating:
		return cmp.Or(a.Home, a.Owner) // a partition that is evacuated twice returns to where it began
	case st.byOperator() && c.GetTarget() != string(a.Home):
		return ""
	}
	return a.Home
}

// homeAfterRestore returns the home of a restored assignment whose newest copy was found on owner.
func (st *state) homeAfterRestore(a cluster.Assignment, owner cluster.NodeID) cluster.NodeID {
	switch {
	case !st.has(feature.HomeAfterRestore) || owner == a.Owner:
		return a.Home
	case st.nodes[a.Owner].Evacuating: // the evacuation continued after the backup
		return cmp.Or(a.Home, a.Owner)
	}
	return "" // it has moved again since the backup, perhaps on an operator's order
}
