package leader

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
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

// scriptedOwner answers the leader's ConfirmCopy calls. The zero value confirms every copy.
type scriptedOwner struct {
	nodev1connect.AuditServiceClient
	behavior atomic.Value
}

func (o *scriptedOwner) configure(c *Config) {
	c.Audits = func(string) nodev1connect.AuditServiceClient { return o }
}

func (o *scriptedOwner) ConfirmCopy(
	ctx context.Context, _ *nodev1.ConfirmCopyRequest,
) (*nodev1.ConfirmCopyResponse, error) {
	switch o.behavior.Load() {
	case nil, "confirms":
		return &nodev1.ConfirmCopyResponse{Confirmed: true}, nil
	case "refuses":
		return &nodev1.ConfirmCopyResponse{Problem: "it has no copy"}, nil
	case "is undecided":
		return &nodev1.ConfirmCopyResponse{}, nil
	case "hangs":
		<-ctx.Done()
	}
	return nil, errors.New("no answer")
}

// statesNothingNeeded makes a drained node ask for its removal.
func (l *lab) statesNothingNeeded(id cluster.NodeID) {
	d := &planev1.DepartureReport{
		DrainRevision: uint64(l.node(id).DrainRevision), SeenRevision: uint64(l.state().Revision), NothingNeeded: true,
	}
	l.agent(id, func(a *agent) { a.report.IngressClosed, a.report.Departure = true, d })
	l.beat()
}

func TestI11LeaderAsksTheOwnersItself(t *testing.T) {
	for name, c := range map[string]struct {
		behavior string
		silent   bool
		// The node stays with blocker, or else leaves within a time.
		blocker string
		within  time.Duration
	}{
		"healthy":             {behavior: "confirms", within: time.Millisecond},
		"behind a firewall":   {behavior: "hangs", within: confirmTimeout + time.Second},
		"an old release":      {behavior: "fails", within: 5 * time.Second},
		"just killed":         {behavior: "fails", silent: true, blocker: "owner b is dead"},
		"just powered off":    {behavior: "hangs", silent: true, blocker: "owner b is dead"},
		"an unnoticed loss":   {behavior: "refuses", blocker: "it has no copy"},
		"an unfinished check": {behavior: "is undecided", blocker: "still checking"},
	} {
		t.Run(name, func(t *testing.T) {
			owner := &scriptedOwner{}
			owner.behavior.Store(c.behavior)
			inLabWith(t, 1, owner.configure, func(l *lab) {
				l.drainedSource()
				l.pass(time.Second)
				l.agent("b", func(a *agent) { a.silent = c.silent })
				l.statesNothingNeeded("a")
				if c.blocker != "" {
					if staysFor(l.t, l, "a", c.blocker); c.silent {
						return
					}
					owner.behavior.Store("confirms")
					l.pass(3 * time.Second)
				}
				if l.pass(c.within); !l.gone("a") {
					l.t.Fatalf("still there: %q", l.blockers("a"))
				}
			})
		})
	}
}

func TestI11OnlyARecordedRemovalIsConfirmedToTheAgent(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c")
		l.g.OK(l.drain("a"))
		l.g.OK(l.drain("b"))
		drain := uint64(l.state().Revision)
		l.agent("b", func(a *agent) { a.silent = true })
		l.statesNothingNeeded("a")
		l.pass(time.Minute)
		l.g.OK(l.leader().Nodes.ForgetMember(l.ctx, &planev1.ForgetMemberRequest{Id: "b", AcceptLoss: true}))
		for name, req := range map[string]*planev1.HeartbeatRequest{
			"removed":       {NodeId: "a", ClosedDrainRevision: drain},
			"a later drain": {NodeId: "a", ClosedDrainRevision: drain + 100},
			"no drain":      {NodeId: "a"},
			"forgotten":     {NodeId: "b", ClosedDrainRevision: drain},
			"never known":   {NodeId: "d", ClosedDrainRevision: drain},
		} {
			err := l.refused(cluster.ReasonNotFound)(l.leader().Agents.Heartbeat(l.ctx, req))
			if (len(err.Blockers) == 0) != (name == "removed") {
				t.Errorf("%s: the blockers are %q", name, err.Blockers)
			}
		}
	})
}

// The leaving node's report is some seconds old, and an older agent keeps the error until it has asked the new owner.
func TestDrainDoesNotRepeatTheErrorOfAForgottenOwner(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		_, seen := l.drainedSource()
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		l.join("c")
		p := l.state().Partition(l.state().RecentMoves[0].Partition)
		audits := &planev1.AuditReport{Problems: []*planev1.AuditProblem{{Partition: p, Detail: "no route"}}}
		departure := &planev1.DepartureReport{
			SeenRevision: seen, Needs: []*planev1.DepartureNeed{{Partition: p, Doubt: "no route"}},
		}
		l.agent("a", func(a *agent) { a.report.Audits, a.report.Departure = audits, departure })
		l.agent("b", func(a *agent) { a.silent = true })
		staysFor(t, l, "a", "owner b is dead")
		l.g.OK(l.leader().Nodes.ForgetMember(l.ctx, &planev1.ForgetMemberRequest{Id: "b", AcceptLoss: true}))
		text := strings.Join(l.blockers("a"), "; ") + l.status().String()
		if strings.Contains(text, "no route") || strings.Contains(text, "discard") {
			t.Errorf("after forgetting the owner: %s", text)
		}
	})
}
