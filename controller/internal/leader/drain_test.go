package leader

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (l *lab) drain(ids ...string) (*planev1.DecommissionResponse, error) {
	l.t.Helper()
	d, err := l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: ids[0], OtherIds: ids[1:]})
	synctest.Wait()
	return d, err
}

func (l *lab) blockers(id cluster.NodeID) []string {
	l.t.Helper()
	return l.member(id).GetBlockers()
}

func (l *lab) member(id cluster.NodeID) *planev1.Member {
	l.t.Helper()
	res, err := l.leader().Nodes.ListMembers(l.ctx, nil)
	must(l.t, err)
	for _, m := range res.GetMembers() {
		if m.GetNode().GetNodeId() == string(id) {
			return m
		}
	}
	l.t.Fatalf("node %s is no member", id)
	return nil
}

func (l *lab) gone(id cluster.NodeID) bool {
	l.t.Helper()
	_, ok := l.state().Node(id)
	return !ok
}

// A draining node is removed only after each blocker in turn has cleared.
func TestDrainedNodeLeavesWhenNothingIsLeft(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c")
		l.topic("t", 9)
		l.agent("a", func(a *agent) { a.report.IngressRecords = 7 })
		l.pass(10 * time.Second)
		d, err := l.drain("a")
		if err != nil || len(d.Moves) != 3 || len(d.Blockers) != 0 {
			t.Fatalf("decommission: %+v %v", d, err)
		}
		stays := func(why string) {
			t.Helper()
			l.pass(6 * time.Second)
			if l.gone("a") {
				t.Fatalf("removed although: %s", why)
			}
			if bs := l.blockers("a"); !slices.ContainsFunc(bs, func(s string) bool {
				return strings.Contains(s, why)
			}) {
				t.Fatalf("blockers %q, want one with %q", bs, why)
			}
		}
		stays("owns 3 partitions")
		var unopened []cluster.Assignment
		for _, m := range l.moving() {
			l.flip(m, false)
			a, _ := l.state().Assignment(m.Partition)
			a.MoveID = m.MoveID
			unopened = append(unopened, a)
		}
		stays("not opened")
		for _, a := range unopened {
			l.open(a, a.MoveID)
		}
		stays("ingress queue holds 7 records")
		// An empty queue is not enough: the node may accept another record.
		l.agent("a", func(a *agent) { a.report.IngressRecords = 0 })
		stays("still accepts records")
		l.agent("a", func(a *agent) { a.report.IngressClosed, a.report.Quarantined = true, 1 })
		stays("quarantine")
		l.agent("a", func(a *agent) { a.report.Quarantined = 0 })
		l.pass(3 * time.Second)
		if !l.gone("a") {
			t.Fatalf("still there: %q", l.blockers("a"))
		}
		l.wants(cluster.ReasonNotFound, l.heartbeat("a", 1))
	})
}

// A draining node that owns nothing stays while it is the target of a move.
func TestTargetIsNotRemoved(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.topic("t", 4)
		l.join("c")
		l.pass(8 * time.Second)
		ms := l.moving()
		if len(ms) == 0 || ms[0].Target != "c" {
			t.Fatalf("moves %v", ms)
		}
		l.agent("c", func(a *agent) { a.report.IngressClosed = true })
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true }) // so that it stays a target
		l.g.OK(l.drain("c"))
		l.pass(10 * time.Second)
		if l.gone("c") {
			t.Fatal("a target was removed")
		}
	})
}

// A node with a lagging watch reports its ingress closed for a cancelled drain after a new drain has begun. That must
// not count: the node is about to see the cancellation and accept records.
func TestI2LateReportOfAnEarlierDrainDoesNotCount(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c")
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		drain := func() cluster.Revision {
			l.g.OK(l.drain("a"))
			return l.node("a").DrainRevision
		}
		first := drain()
		l.g.OK(l.leader().Nodes.CancelDecommission(l.ctx, &planev1.CancelDecommissionRequest{Id: "a"}))
		second := drain()
		l.agent("a", func(a *agent) { a.report.IngressClosed, a.report.ClosedDrainRevision = true, uint64(first) })
		l.pass(10 * time.Second)
		if l.gone("a") || !slices.ContainsFunc(l.blockers("a"), func(b string) bool {
			return strings.Contains(b, "still accepts records")
		}) {
			t.Fatalf("removed %t, blockers %q", l.gone("a"), l.blockers("a"))
		}
		l.agent("a", func(a *agent) { a.report.ClosedDrainRevision = uint64(second) })
		l.pass(3 * time.Second)
		if !l.gone("a") {
			t.Fatalf("still there: %q", l.blockers("a"))
		}
	})
}

// A report from a cancelled drain does not count, because the node has accepted records since.
func TestIngressReportOfAnEarlierDrainDoesNotCount(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c")
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		l.agent("a", func(a *agent) { a.report.IngressClosed, a.report.Quarantined = true, 1 })
		l.g.OK(l.drain("a"))
		l.pass(5 * time.Second)
		l.g.OK(l.leader().Nodes.CancelDecommission(l.ctx, &planev1.CancelDecommissionRequest{Id: "a"}))
		l.agent("a", func(a *agent) { a.silent, a.report.Quarantined = true, 0 })
		last := proto.CloneOf(l.leader().live.Session("a").Report)
		last.Quarantined = 0
		l.g.OK(l.leader().Agents.Heartbeat(l.ctx, last))
		l.g.OK(l.drain("a"))
		l.pass(6 * time.Second)
		if l.gone("a") {
			t.Fatal("removed on the report of an earlier drain")
		}
	})
}

func TestGuardsRefuseAndChangeNothing(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.join("a", "b")
		l.topic("t", 4)
		l.register("v", 1, "ctl-2")
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		refused := func(r cluster.Reason, want string, ids ...string) {
			t.Helper()
			before := l.state().Revision
			_, err := l.drain(ids...)
			if e := l.wants(r, err); !strings.Contains(e.Message, want) {
				t.Fatalf("%q does not say %q", e.Message, want)
			}
			if now := l.state().Revision; now != before {
				t.Fatal("a refused decommission changed the state")
			}
		}
		refused(cluster.ReasonNotFound, "nobody", "nobody")
		refused(cluster.ReasonNotFound, "nobody", "a", "nobody")
		refused(cluster.ReasonBlocked, "min_voters=3, voters=3, removing ctl-2 leaves 2", "v")
		refused(cluster.ReasonBlocked, "no receivers", "a", "b", "v")
		d, err := l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{
			Id: "a", OtherIds: []string{"b", "v"}, DryRun: true,
		})
		if err != nil || d.Accepted || !slices.Contains(d.Blockers, "no receivers") ||
			!slices.Contains(d.Blockers, "min_voters=3, voters=3, removing ctl-2 leaves 2") {
			t.Fatalf("dry run: %+v %v", d, err)
		}
		// Draining nodes one at a time cannot remove the last receiver either.
		l.g.OK(l.drain("a"))
		l.agent("a", func(a *agent) { a.silent = false })
		l.refused(cluster.ReasonBlocked)(l.drain("b", "v"))
	})
}

// A dry run lists the moves and changes nothing.
func TestDryRunChangesNothing(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c")
		l.topic("t", 9)
		l.pass(10 * time.Second)
		before := l.state().Revision
		d, err := l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: "a", DryRun: true})
		if err != nil || len(d.Moves) != 3 || len(d.Blockers) != 0 {
			t.Fatalf("dry run: %+v %v", d, err)
		}
		for _, m := range d.Moves {
			if m.From != "a" || m.To == "a" || m.Partition.Topic != "t" {
				t.Fatalf("move %+v", m)
			}
		}
		l.pass(10 * time.Second)
		if l.state().Revision != before || l.node("a").Draining {
			t.Fatal("a dry run changed the state")
		}
	})
}

func TestDrainOfADeadNodeSaysWhy(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.topic("orders", 4)
		l.agent("a", func(a *agent) { a.silent = true })
		l.pass(40 * time.Second)
		if d, err := l.leader().Nodes.Decommission(l.ctx,
			&planev1.DecommissionRequest{Id: "a", DryRun: true}); err != nil ||
			!d.Accepted || len(d.Blockers) == 0 {
			t.Errorf("dry run: %+v %v; want blockers, and a drain that begins", d, err)
		}
		l.g.OK(l.drain("a"))
		l.pass(6 * time.Second)
		bs := strings.Join(l.blockers("a"), "; ")
		for _, want := range []string{"partition orders/", "owner dead", "ingress queue and quarantine are unknown"} {
			if !strings.Contains(bs, want) {
				t.Errorf("blockers %q do not say %q", bs, want)
			}
		}
		s := l.status()
		if s.Verdict != degraded || s.NodesDraining != 1 {
			t.Fatalf("status %+v", s)
		}
	})
}

// If the drained node's colocated voter is the leader, it transfers leadership, and the new leader removes both.
func TestCoLocatedVoterLeavesBehindTheGuards(t *testing.T) {
	inLab(t, 4, func(l *lab) {
		l.join("b", "c")
		l.register("a", 1, "ctl-1")
		l.start("a")
		l.agent("a", func(a *agent) { a.report.IngressClosed = true })
		l.pass(4 * time.Second)
		l.g.OK(l.drain("a"))
		l.pass(20 * time.Second)
		if l.g.Member(1).Status().IsLeader() {
			t.Fatal("the voter to be removed still leads")
		}
		if !l.gone("a") {
			t.Fatalf("node is still there: %q", l.blockers("a"))
		}
		if _, ok := memberByName(l.g.Member(2).Status(), "ctl-1"); ok {
			t.Fatal("its voter is still a member")
		}
		if slices.ContainsFunc(l.state().Controllers, func(k cluster.Controller) bool { return k.Name == "ctl-1" }) {
			t.Fatal("its voter is still recorded")
		}
	})
}

// The voter guard is checked again at removal, because another voter may have left since the drain began.
func TestVoterGuardIsRecheckedAtRemoval(t *testing.T) {
	inLab(t, 4, func(l *lab) {
		l.join("b", "c")
		l.register("a", 1, "ctl-4")
		l.start("a")
		l.pass(4 * time.Second)
		l.g.OK(l.drain("a"))
		l.g.OK(l.leader().Membership.RemoveController(l.ctx, &planev1.RemoveControllerRequest{Name: "ctl-3"}))
		l.agent("a", func(a *agent) { a.report.IngressClosed = true })
		l.pass(10 * time.Second)
		if l.gone("a") {
			t.Fatal("removed below min_voters")
		}
		want := "min_voters=3, voters=3, removing ctl-4 leaves 2 " +
			"(to resolve: naradctl-plane cluster settings set min_voters=2)"
		if bs := l.blockers("a"); !slices.Contains(bs, want) {
			t.Fatalf("blockers %q", bs)
		}
		if s := l.status(); s.Verdict != stalled {
			t.Fatalf("status %+v", s)
		}
	})
}
