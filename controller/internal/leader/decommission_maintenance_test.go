package leader

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// inMaintenanceLab runs fn while node a, which owns one partition, is in maintenance.
func inMaintenanceLab(t *testing.T, evacuate bool, fn func(l *lab)) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.topic("t", 1)
		l.pass(10 * time.Second)
		l.propose(&storagev1.SetMaintenance{NodeId: "a", Maintenance: true, Evacuate: evacuate})
		l.pass(3 * time.Second)
		fn(l)
	})
}

func (l *lab) dryDrain(id string) *planev1.DecommissionResponse {
	res, err := l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: id, DryRun: true})
	must(l.t, err)
	return res
}

func TestDecommissionEmptiesANodeInMaintenance(t *testing.T) {
	inMaintenanceLab(t, false, func(l *lab) {
		if res := l.dryDrain("a"); !res.GetAccepted() || len(res.GetMoves()) != 1 || len(res.GetBlockers()) > 0 {
			t.Fatalf("dry run: %v", res)
		}
		l.pass(3 * time.Second)
		l.wantMoves(0, "after a dry run")

		l.accepted(l.drain("a"))
		l.pass(3 * time.Second)
		l.wantMoves(1, "during the decommission")
		l.accepted(l.leader().Nodes.CancelDecommission(l.ctx, &planev1.CancelDecommissionRequest{Id: "a"}))
		l.pass(3 * time.Second)
		l.wantMoves(0, "after the cancellation")

		l.accepted(l.drain("a"))
		l.pass(3 * time.Second)
		l.wantFinding(planev1.ClusterVerdict_CLUSTER_VERDICT_MOVING, "node a is in maintenance")
		l.flipAll()
		if !l.leaves("a") {
			t.Errorf("a has not left: %v", l.blockers("a"))
		}
	})
}

func TestDecommissionOutlastsTheMaintenance(t *testing.T) {
	inMaintenanceLab(t, true, func(l *lab) {
		l.accepted(l.drain("a"))
		l.accepted(l.leader().Nodes.SetMaintenance(l.ctx, &planev1.SetMaintenanceRequest{Id: "a"}))
		l.pass(3 * time.Second)
		l.wantMoves(1, "from the evacuation")
		l.flipAll()
		if !l.leaves("a") {
			t.Errorf("a has not left: %v", l.blockers("a"))
		}
	})
}

func TestDecommissionWaitsForAnEvacuatedHostThatIsOff(t *testing.T) {
	inMaintenanceLab(t, true, func(l *lab) {
		l.flipAll()
		l.pass(3 * time.Second)
		l.agent("a", func(a *agent) { a.silent = true })
		l.pass(time.Minute)
		res := l.dryDrain("a")
		if !res.GetAccepted() || len(res.GetBlockers()) != 1 {
			t.Fatalf("dry run: %v", res)
		}
		l.accepted(l.drain("a"))
		if l.pass(10 * time.Second); l.gone("a") {
			t.Fatal("a has left without a statement")
		}
		l.wantFinding(degraded, "node a can't leave: node a is dead")

		l.register("a", 2, "")
		l.agent("a", func(a *agent) { a.silent, a.report.Incarnation = false, 2 })
		if !l.leaves("a") {
			t.Errorf("a has not left: %v", l.blockers("a"))
		}
		l.wantMoves(0, "back to a")
	})
}

// leaves has a drained node ask for its removal, and reports whether the node is removed.
func (l *lab) leaves(id cluster.NodeID) bool {
	l.statesNothingNeeded(id)
	l.pass(10 * time.Second)
	return l.gone(id)
}
