package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// drainedSource drains node a onto b, and returns the revisions before and after its moves.
func (l *lab) drainedSource() (before, after uint64) {
	l.join("a", "b")
	l.topic("t", 2)
	l.g.OK(l.drain("a"))
	l.pass(8 * time.Second)
	before = uint64(l.state().Revision)
	for _, m := range l.moving() {
		l.flip(m, true)
	}
	return before, uint64(l.state().Revision)
}

func staysFor(t *testing.T, l *lab, id cluster.NodeID, blocker string) {
	t.Helper()
	if l.pass(2 * time.Minute); l.gone(id) || !strings.Contains(strings.Join(l.blockers(id), "; "), blocker) {
		t.Fatalf("want %q; removed: %t, blockers: %q", blocker, l.gone(id), l.blockers(id))
	}
}

// Every figure of the report allows the removal, so only the node's own verdict can prevent it.
func TestI11RemovalNeedsACurrentStatement(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		before, after := l.drainedSource()
		report := func(d *planev1.DepartureReport) {
			d.DrainRevision = uint64(l.node("a").DrainRevision)
			l.agent("a", func(a *agent) { a.report.IngressClosed, a.report.Departure = true, d })
		}
		report(&planev1.DepartureReport{SeenRevision: after, Needs: []*planev1.DepartureNeed{{Kind: "queue"}}})
		staysFor(t, l, "a", "still has records to deliver")
		report(&planev1.DepartureReport{SeenRevision: before, NothingNeeded: true})
		staysFor(t, l, "a", "has not checked its disk since its last move")
		report(&planev1.DepartureReport{SeenRevision: after, NothingNeeded: true})
		if l.pass(3 * time.Second); !l.gone("a") {
			t.Fatalf("still there: %q", l.blockers("a"))
		}
	})
}

func TestOlderAgentLeavesOnlyOnANewReportAndWithLiveOwners(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		before, after := l.drainedSource()
		l.agent("a", func(a *agent) { a.report.IngressClosed, a.report.DisksRevision = true, before })
		staysFor(t, l, "a", "has not checked its disk since its last move")
		stalled := &planev1.AuditReport{}
		for _, a := range l.state().Assignments {
			stalled.Problems = append(stalled.Problems,
				&planev1.AuditProblem{Partition: l.state().Partition(a.Partition), Detail: "no route"})
		}
		l.agent("a", func(a *agent) { a.report.DisksRevision, a.report.Audits = after, stalled })
		staysFor(t, l, "a", "its comparison with owner b keeps failing (no route)")
		l.agent("b", func(a *agent) { a.silent = true })
		l.pass(time.Minute)
		l.agent("a", func(a *agent) { a.report.Audits = nil })
		staysFor(t, l, "a", "owner b is dead")
	})
}

// Scripts stop polling a drain that is blocked, so a slow start must not look like one.
func TestOnlyAnOwnersFaultNeedsAnOperator(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.drainedSource()
		for cause, want := range map[health.Cause]planev1.DecommissionState{
			health.Opening:    planev1.DecommissionState_DECOMMISSION_STATE_DRAINING,
			health.OpenFailed: planev1.DecommissionState_DECOMMISSION_STATE_BLOCKED,
		} {
			report := &planev1.HealthReport{Checked: 2}
			for _, a := range l.state().Assignments {
				report.Problems = append(report.Problems,
					&planev1.HealthProblem{Partition: l.state().Partition(a.Partition), Cause: string(cause)})
			}
			l.agent("b", func(a *agent) { a.report.Health = report })
			l.pass(3 * time.Second)
			res, err := l.leader().Nodes.GetDecommission(l.ctx, &planev1.GetDecommissionRequest{Id: "a"})
			if res.GetState() != want {
				t.Errorf("%s: the state is %s: %v", cause, res.GetState(), err)
			}
		}
	})
}
