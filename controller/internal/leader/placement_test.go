package leader

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

type topicUpdate = planev1.UpdateTopicRequest

// accepted fails the test if a call failed, and lets the planner react to it.
func (l *lab) accepted(_ any, err error) {
	l.t.Helper()
	must(l.t, err)
	l.pass(time.Second)
}

func (l *lab) wantFinding(verdict planev1.ClusterVerdict, text string) {
	l.t.Helper()
	if s := l.status(); s.GetVerdict() != verdict || !strings.Contains(strings.Join(s.GetReasons(), "\n"), text) {
		l.t.Fatalf("got %s %q, want %s with %q", s.GetVerdict(), s.GetReasons(), verdict, text)
	}
}

// wantRemedy checks that the cluster is stalled, names the cause once, and advises the command.
func (l *lab) wantRemedy(cause, command string) {
	l.t.Helper()
	l.wantFinding(stalled, cause)
	s := l.status()
	if strings.Count(strings.Join(s.GetReasons(), "\n"), cause) != 1 || !strings.Contains(s.GetNextCommand(), command) {
		l.t.Fatalf("got %q and %q, want %q once and %q", s.GetReasons(), s.GetNextCommand(), cause, command)
	}
}

func (l *lab) pin(topic string, pinned bool) {
	l.t.Helper()
	l.accepted(l.leader().Moves.PinPartition(l.ctx, &planev1.PinPartitionRequest{Topic: topic, Pinned: &pinned}))
}

func TestConstraintsMovePartitionsUnlessARuleForbidsIt(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		c := l.leader()
		l.join("a", "b")
		l.pass(time.Minute)
		l.topic("t", 1)
		l.accepted(c.Topics.UpdateTopic(l.ctx, &topicUpdate{Name: "t", Require: new("disk = nvme")}))
		l.wantRemedy("no available node satisfies disk=nvme", "cluster members label NODE disk=nvme")

		label := &planev1.LabelNodeRequest{Id: "b", Set: map[string]string{"disk": "nvme"}, DryRun: true}
		dry, err := c.Nodes.LabelNode(l.ctx, label)
		l.accepted(dry, err)
		if moves := dry.GetPlacement().GetMoves(); len(moves) != 1 || moves[0].GetTo() != "b" ||
			l.node("b").Labels != "" {
			t.Fatalf("dry run: %v", dry)
		}
		label.DryRun = false
		l.accepted(c.Nodes.LabelNode(l.ctx, label))
		l.wantMoves(1, "once a node is eligible")
		l.accepted(c.Nodes.LabelNode(l.ctx, &planev1.LabelNodeRequest{Id: "b", Remove: []string{"disk"}}))
		l.wantMoves(0, "after the target lost its label")

		l.pin("t", true)
		l.accepted(c.Topics.UpdateTopic(l.ctx, &topicUpdate{Name: "t", Balance: new(false)}))
		l.accepted(c.Nodes.LabelNode(l.ctx, label))
		l.wantRemedy("pinned", "cluster partition unpin t/0")
		l.pin("t", false)
		l.wantRemedy("balancing is off", "cluster move start t/0 --to")
		l.accepted(c.Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b"}))
		l.flipAll()
		l.pass(time.Second)
		l.wantFinding(fine, "")
	})
}

func TestPinThatBlocksADrainIsReportedOnceWithItsRemedy(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.pass(time.Minute)
		l.topic("t", 1)
		l.pin("t", true)
		l.accepted(l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: "a"}))
		l.wantRemedy("the partition is pinned", "cluster decommission a --override-pins")
	})
}

func TestBalancingStartsWhenTheWindowOpens(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		start := time.Now() // Saturday, 00:00 UTC
		l.join("a")
		l.topic("t", 4)
		l.settings(func(s *cluster.Settings) { s.RebalanceWindow = "Sat 01:05-01:06 Europe/Berlin" })
		l.join("b")
		l.g.Lead(2)
		l.pass(time.Until(start.Add(5*time.Minute - time.Second)))
		l.wantFinding(fine, "closed until Sat 2000-01-01 01:05 CET: 2 moves deferred")
		if s := l.status(); s.GetMovesDeferred() != 2 || s.GetMovesWaiting() != 0 {
			t.Errorf("%d moves are deferred and %d waiting", s.GetMovesDeferred(), s.GetMovesWaiting())
		}
		l.pass(2 * time.Second)
		l.wantMoves(2, "in the window")
		l.pass(2 * time.Minute)
		l.wantMoves(2, "after the window has closed on them")
	})
}

func TestFollowerOnItsParentsNodeDegradesTheStatusOnlyIfAvoidable(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		c := l.leader()
		l.join("a")
		l.agent("a", func(a *agent) { a.report.Level = uint32(feature.AgentFollowers) })
		l.beat()
		l.topic("t", 1)
		l.accepted(c.Topics.CreateTopic(l.ctx, &planev1.CreateTopicRequest{
			Name: "copy", Partitions: 1, Parent: "t", Follow: true,
		}))
		l.wantFinding(fine, "prevent separating")
		l.settings(func(s *cluster.Settings) { s.RebalanceWindow = "Mon" })
		l.join("b")
		l.pass(time.Minute)
		l.wantFinding(degraded, "can lose both copies: the rebalance window")
		l.pin("t", true)
		l.pin("copy", true)
		l.wantFinding(fine, "prevent separating")
		l.pin("copy", false)
		l.settings(func(s *cluster.Settings) { s.RebalanceWindow = "" })
		l.pass(time.Second)
		l.flipAll()
		l.pass(time.Second)
		l.wantFinding(fine, "")

		// A manual move back is undone after the cooldown.
		l.accepted(c.Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "copy", To: "a"}))
		l.flipAll()
		l.pass(time.Second)
		l.wantFinding(degraded, "move_cooldown")
		l.pass(l.state().Settings.MoveCooldown)
		l.wantMoves(1, "after the cooldown")
	})
}

func TestInvalidRulesChangeNothing(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		c := l.leader()
		l.join("a")
		l.agent("a", func(a *agent) { a.report.Labels = map[string]string{"disk": "hdd"} })
		l.has("a", "7")
		hour := durationpb.New(time.Hour)
		l.accepted(c.Topics.CreateTopic(l.ctx, &planev1.CreateTopicRequest{Name: "t", Partitions: 1, Retention: hour}))
		l.accepted(c.Topics.CreateTopic(l.ctx, &planev1.CreateTopicRequest{Name: "db", Partitions: 1, Store: "redis"}))
		before := c.revision()
		names := func(cause string) func(any, error) {
			return func(_ any, err error) {
				t.Helper()
				if cluster.ReasonOf(err) == 0 || !strings.Contains(err.Error(), cause) || c.revision() != before {
					t.Errorf("got %v, want a refusal with %q and no change", err, cause)
				}
			}
		}
		for cause, req := range map[string]*topicUpdate{
			"nothing to update": {Name: "t"},
			"does not exist":    {Name: "x", Retention: hour},
			"KEY=VALUE":         {Name: "t", Balance: new(false), Require: new("nvme")},
			"negative":          {Name: "t", MaxPause: durationpb.New(-1)},
			"only to log":       {Name: "db", Retention: hour},
			"older version":     {Name: "t", Retention: durationpb.New(0)},
		} {
			names(cause)(c.Topics.UpdateTopic(l.ctx, req))
		}
		for cause, req := range map[string]*planev1.CreateTopicRequest{
			"topic update t --retention forever --require a=b": {Name: "t", Partitions: 1, Require: "a=b"},
			"the partition count is 1, not 2":                  {Name: "t", Partitions: 2, Retention: hour},
			"the requested configuration":                      {Name: "t", Partitions: 1, Retention: hour},
			"no receivers":                                     {Name: "new", Partitions: 1, Require: "disk=nvme"},
		} {
			names(cause)(c.Topics.CreateTopic(l.ctx, req))
		}
		names("agent.labels")(c.Nodes.LabelNode(l.ctx, &planev1.LabelNodeRequest{Id: "a", Remove: []string{"disk"}}))
		window := &planev1.Settings{RebalanceWindow: new("Mon Europe/Atlantis")}
		names("unknown time zone")(c.Settings.UpdateSettings(l.ctx, &planev1.UpdateSettingsRequest{Settings: window}))
	})
}

func TestRulesWaitForAllControllersToBeUpgraded(t *testing.T) {
	old := func(context.Context, string) (*planev1.GetControllerStateResponse, error) {
		return &planev1.GetControllerStateResponse{Level: 2}, nil
	}
	inLabWith(t, 3, func(c *Config) { c.Ask = old }, func(l *lab) {
		c, blocked := l.leader(), l.refused(cluster.ReasonBlocked)
		l.join("a", "b")
		l.topic("t", 1)
		blocked(c.Topics.UpdateTopic(l.ctx, &topicUpdate{Name: "t", Balance: new(false)}))
		blocked(c.Nodes.LabelNode(l.ctx, &planev1.LabelNodeRequest{Id: "a", Set: map[string]string{"a": "b"}}))
		blocked(c.Moves.PinPartition(l.ctx, &planev1.PinPartitionRequest{Topic: "t", Pinned: new(true)}))
		blocked(c.Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b", Pin: true}))
		blocked(c.Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: "a", OverridePins: true}))
		blocked(c.Topics.CreateTopic(l.ctx, &planev1.CreateTopicRequest{Name: "u", Partitions: 1, Require: "a!=b"}))
		blocked(c.Settings.UpdateSettings(l.ctx, &planev1.UpdateSettingsRequest{
			Settings: &planev1.Settings{RebalanceWindow: new("Mon")},
		}))
		l.agent("a", func(a *agent) { a.report.Labels = map[string]string{"a": "b"} })
		l.pass(time.Minute)
		if n := l.node("a"); n.Status != cluster.NodeAlive || n.AgentLabels != "" {
			t.Errorf("an agent with labels must stay alive without them: %+v", n)
		}
	})
}

func TestDryRunListsDeferredMovesThatTheChangeReleases(t *testing.T) {
	for _, byLabel := range []bool{false, true} {
		inLab(t, 1, func(l *lab) {
			label := func(id, disk string, dryRun bool) []*planev1.PlannedMove {
				res, err := l.leader().Nodes.LabelNode(l.ctx,
					&planev1.LabelNodeRequest{Id: id, Set: map[string]string{"disk": disk}, DryRun: dryRun})
				l.accepted(res, err)
				return res.GetPlacement().GetMoves()
			}
			require := func(rule string, dryRun bool) []*planev1.PlannedMove {
				res, err := l.leader().Topics.UpdateTopic(l.ctx,
					&topicUpdate{Name: "t", Require: &rule, DryRun: dryRun})
				l.accepted(res, err)
				return res.GetPlacement().GetMoves()
			}
			l.join("a")
			l.topic("t", 6)
			l.settings(func(s *cluster.Settings) { s.RebalanceWindow, s.MaxInFlightMoves = "12:00-13:00", 1 })
			l.join("b")
			l.pass(time.Minute)
			if moves := append(label("b", "nvme", false), require("disk!=hdd", false)...); len(moves) > 0 {
				t.Errorf("changes that release no move list %v", moves)
			}
			moves := require("disk=nvme", true)
			if byLabel {
				moves = label("a", "hdd", true)
			}
			if len(moves) != 6 {
				t.Errorf("by label: %t; the dry run lists %d of 6 moves", byLabel, len(moves))
			}
		})
	}
}

// Balancing skips the partitions that it has just moved, until a rule or a label changes.
func TestDryRunForgetsWhichPartitionsHaveJustMoved(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		l.topic("t", 4)
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		l.join("b")
		l.pass(time.Minute)
		pl := l.leader().Topics.planning
		plan := pl.plans.result()
		for _, a := range l.state().Assignments {
			plan.Moved = append(plan.Moved, a.Partition)
		}
		pl.plans.setResult(plan)
		res, err := l.leader().Nodes.LabelNode(l.ctx,
			&planev1.LabelNodeRequest{Id: "b", Set: map[string]string{"rack": "7"}, DryRun: true})
		if err != nil || len(res.GetPlacement().GetMoves()) != 2 {
			t.Errorf("got %v, %v; want 2 moves", res.GetPlacement(), err)
		}
	})
}
