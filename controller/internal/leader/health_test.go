package leader

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	"github.com/naradctl/naradctl-plane/internal/health"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// reportHealth makes an agent send a health report that covers the given number of partitions.
func (l *lab) reportHealth(id cluster.NodeID, checked uint32, problems ...*planev1.HealthProblem) {
	r := &planev1.HealthReport{Checked: checked, Problems: problems, Unhealthy: map[string]uint32{}}
	for _, p := range problems {
		if p.Partition != nil {
			r.Unhealthy[p.Cause]++
		}
	}
	l.agent(id, func(a *agent) { a.report.Health = r })
	l.beat()
}

func TestEveryReportedCauseReachesStatusAndMetrics(t *testing.T) {
	inMeasuredLab(t, func(l *lab, measure func() map[string]int64) {
		l.join("a")
		topic := l.topic("t", 2)
		for _, cause := range slices.Concat(health.PartitionCauses, health.NodeCauses, []health.Cause{"newer"}) {
			problem := &planev1.HealthProblem{Cause: string(cause), Detail: "the underlying error"}
			gauge, partition := "naradplane_nodes_unhealthy", ""
			if slices.Contains(health.PartitionCauses, cause) {
				problem.Partition = &planev1.Partition{TopicId: uint64(topic.ID), Index: 1}
				gauge, partition = "naradplane_partitions_unhealthy", "t/1"
			}
			series := gauge + "{cause=" + strings.Replace(string(cause), "newer", "other", 1) + "}"
			l.reportHealth("a", 2, problem)
			s := l.status()
			if s.Verdict != degraded || measure()[series] != 1 {
				t.Fatalf("%s = %d, status %v", series, measure()[series], s)
			}
			f := s.Findings[0]
			if f.Cause != string(cause) || f.Node != "a" || f.Partition != partition ||
				!strings.Contains(f.Text, problem.Detail) {
				t.Errorf("%s: finding %v", cause, f)
			}
			l.reportHealth("a", 2)
			if s := l.status(); s.Verdict != fine || measure()[series] != 0 {
				t.Errorf("%s is still shown after recovery: %v", cause, s)
			}
		}
	})
}

func TestPartitionThatNoReportCoversIsUnhealthy(t *testing.T) {
	inMeasuredLab(t, func(l *lab, measure func() map[string]int64) {
		l.join("a")
		l.topic("t", 3)
		l.pass(time.Minute)
		if s := l.status(); s.Verdict != fine {
			t.Fatalf("an older agent without health reports: %v", s)
		}
		l.reportHealth("a", 1)
		for range 10 {
			l.agent("a", func(a *agent) { a.report.SeenRevision ^= 1 })
			l.pass(2 * time.Second)
		}
		if s := l.status(); s.Verdict != fine {
			t.Fatalf("an agent that lags but follows the state: %v", s)
		}
		l.pass(12 * time.Second)
		wantStatus(t, l.status(), degraded, "node a has not picked up 2 partitions", nextRestart)
		l.agent("a", func(a *agent) { a.silent = true })
		l.pass(12 * time.Second)
		g := measure()
		if g["naradplane_partitions_unhealthy{cause=owner_silent}"] != 3 ||
			g["naradplane_partitions_unhealthy{cause=unreported}"] != 0 {
			t.Errorf("each partition must be counted once: %v", g)
		}
	})
}

func TestNodeWithAFailingDiskReceivesNothing(t *testing.T) {
	for _, cause := range []health.Cause{health.DiskStalled, health.DiskError, health.DiskFull} {
		inLab(t, 1, func(l *lab) {
			l.join("a", "b")
			l.reportHealth("b", 0, &planev1.HealthProblem{Cause: string(cause), Detail: "the underlying error"})
			l.topic("t", 6)
			l.pass(time.Minute)
			if got := l.owners(); got["b"] != 0 {
				t.Errorf("%s: owners and targets are %v", cause, got)
			}
			_, err := l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b"})
			if e := l.wants(cluster.ReasonBlocked, err); !strings.Contains(e.Message, "the underlying error") {
				t.Errorf("%s: the refusal lacks the cause: %v", cause, e)
			}
			l.reportHealth("b", 0)
			l.pass(time.Second)
			l.wantMoves(3, "after the disk has recovered")
		})
	}
}

func TestMoveToASilentNodeHasNoRateOrETA(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		l.topic("t", 1)
		l.join("b")
		started, err := l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b"})
		if err != nil {
			t.Fatal(err)
		}
		progress := &planev1.MoveProgress{
			Partition: started.Assignment.Partition, MoveId: started.Assignment.MoveId,
			Phase: planev1.MovePhase_MOVE_PHASE_CATCHING_UP, TotalBytes: 100, BytesPerSecond: 10,
		}
		for i, silent := range []bool{false, true, false} {
			progress := proto.CloneOf(progress)
			progress.DoneBytes = uint64(10 * i) // a copy that makes no progress has no ETA either
			l.agent("b", func(a *agent) { a.report.Moves, a.silent = []*planev1.MoveProgress{progress}, silent })
			l.pass(12 * time.Second)
			list, err := l.leader().Moves.ListMoves(l.ctx, &planev1.ListMovesRequest{})
			if err != nil || len(list.Moves) != 1 {
				t.Fatal(list, err)
			}
			m := list.Moves[0]
			held := strings.Contains(list.Estimate.Basis, "unavailable node")
			if (m.Eta == nil) != silent || (m.Progress.BytesPerSecond == 0) != silent || held != silent {
				t.Errorf("silent=%t: %v", silent, list)
			}
		}
	})
}

func TestFailingMoveHasNoETA(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		l.topic("t", 1)
		l.join("b")
		l.settings(func(s *cluster.Settings) { s.CopyRatePerNode = 1 << 20 })
		l.accepted(l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b"}))
		a := l.moving()[0]
		for _, p := range []cluster.MoveProgress{
			{Phase: cluster.PhaseWaiting, Attempt: 3, LastError: "checksum mismatch"},
			{Phase: cluster.PhaseCatchingUp, Attempt: 4, LastError: "checksum mismatch"},
			{Phase: cluster.PhaseCatchingUp, Attempt: 4},
		} {
			p.Partition, p.MoveID, p.Total, p.BytesPerSecond = a.Partition, a.MoveID, 100, 10
			l.report("b", p)
			list, err := l.leader().Moves.ListMoves(l.ctx, &planev1.ListMovesRequest{})
			must(t, err)
			if failing := p.LastError != ""; (list.Estimate.Eta == nil) != failing ||
				failing && list.Moves[0].Eta != nil {
				t.Errorf("%+v: %v", p, list)
			}
		}
	})
}

func TestTheLagOfAReadyMoveIsLeftToCopy(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		l.topic("t", 1)
		l.join("b")
		l.accepted(l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b"}))
		a := l.moving()[0]
		l.report("b", cluster.MoveProgress{
			Partition: a.Partition, MoveID: a.MoveID, Phase: cluster.PhaseReady, Done: 100, Total: 100, Lag: 12,
		})
		if left := l.status().GetEstimate().GetRemainingBytes(); left != 12 {
			t.Errorf("%d bytes are left to copy", left)
		}
	})
}

func TestNextCommandAddressesTheCause(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		topic := l.topic("t", 1)
		l.join("b")
		l.accepted(l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b"}))
		a := l.moving()[0]
		l.report("b", cluster.MoveProgress{
			Partition: a.Partition, MoveID: a.MoveID, Phase: cluster.PhaseWaiting, Attempt: 3, LastError: "bad block",
		})
		wantNext := func(cause, command string) {
			t.Helper()
			findings := l.status().Findings
			i := slices.IndexFunc(findings, func(f *planev1.StatusFinding) bool { return f.Cause == cause })
			if i < 0 || findings[i].NextCommand != "naradctl-plane cluster "+command {
				t.Errorf("want %q for %s in %v", command, cause, findings)
			}
		}
		wantNext("move_retrying", "move retry t/0")

		problem := &planev1.HealthProblem{Partition: &planev1.Partition{TopicId: uint64(topic.ID)}, Cause: "damaged"}
		l.reportHealth("a", 1, problem)
		wantNext("move_retrying", "partition repair t/0")

		problem.Cause, problem.Detail = "open_failed", `no copy: run "naradctl-plane cluster partition repair t/0"`
		l.reportHealth("a", 1, problem)
		wantNext("open_failed", "partition repair t/0")
	})
}

func TestServiceMoveFromADownSourcePromisesNoPromotion(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		l.has("a", "7.0")
		l.accepted(l.leader().Topics.CreateTopic(l.ctx,
			&planev1.CreateTopicRequest{Name: "db", Partitions: 1, Store: "redis"}))
		l.join("b")
		l.has("b", "7.0")
		l.open(l.state().Assignments[0], 0)
		l.accepted(l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "db", To: "b"}))
		a := l.moving()[0]
		l.agent("a", func(a *agent) { a.silent = true })
		l.report("b", cluster.MoveProgress{
			Partition: a.Partition, MoveID: a.MoveID, Phase: cluster.PhaseWaiting, Attempt: 9,
			LastError: "source a is dead; promotion after 2m0s",
		})
		for _, silence := range []time.Duration{15 * time.Second, time.Minute} { // silent, then dead
			l.pass(silence)
			l.wantFinding(degraded, "the agent of a is down and may have stopped the service")
			list, err := l.leader().Moves.ListMoves(l.ctx, &planev1.ListMovesRequest{})
			must(t, err)
			if shown := l.status().String() + list.String(); strings.Contains(shown, "promotion after") ||
				strings.Contains(shown, "move retry") {
				t.Errorf("after %s: %s", silence, shown)
			}
		}
		promote := &planev1.ForcePromoteMoveRequest{Topic: "db", AcceptLoss: true}
		l.refused(cluster.ReasonGate)(l.leader().Moves.ForcePromoteMove(l.ctx, promote))
	})
}

// Advice about a dead source names the move's copy, with the flags that its promotion needs.
func TestADeadSourceLeadsToTheMovesCopy(t *testing.T) {
	const promote = `"naradctl-plane cluster move force-promote t/0`
	for name, c := range map[string]struct {
		progress    cluster.MoveProgress
		maintenance bool
		want        string
		promised    bool
	}{
		"complete":    {progress: cluster.MoveProgress{Done: 100}, want: promote + `"`, promised: true},
		"incomplete":  {progress: cluster.MoveProgress{Done: 26}, want: promote + ` --accept-loss"`},
		"maintenance": {progress: cluster.MoveProgress{Done: 100}, maintenance: true, want: `stop a" and ` + promote},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, 1, func(l *lab) {
				l.join("a")
				l.topic("t", 1)
				l.open(l.state().Assignments[0], 0)
				l.join("b")
				l.accepted(l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b"}))
				if c.maintenance {
					l.accepted(l.leader().Nodes.SetMaintenance(l.ctx,
						&planev1.SetMaintenanceRequest{Id: "a", Maintenance: true}))
				}
				a, p := l.moving()[0], c.progress
				l.agent("a", func(a *agent) { a.silent = true })
				// An older agent announces every promotion.
				p.Partition, p.MoveID, p.Phase, p.Total = a.Partition, a.MoveID, cluster.PhaseWaiting, 100
				p.LastError = "source a is dead; promotion after 2m0s"
				l.report("b", p)
				l.pass(time.Minute)
				l.wantFinding(degraded, c.want)
				list, err := l.leader().Moves.ListMoves(l.ctx, &planev1.ListMovesRequest{})
				must(t, err)
				if strings.Contains(list.String(), "promotion after") != c.promised {
					t.Errorf("promised is %t in %v", !c.promised, list)
				}

				l.agent("b", func(a *agent) { a.silent = true })
				l.pass(time.Minute)
				l.wantFinding(degraded, "may have left the newest copy of t/0 on b")
				list, err = l.leader().Moves.ListMoves(l.ctx, &planev1.ListMovesRequest{})
				must(t, err)
				if strings.Contains(list.String(), "promotion after") {
					t.Errorf("a dead destination promises a promotion: %v", list)
				}
			})
		})
	}
}

// The text of a current agent may quote anything, so only its typed remedy counts. An older agent has only its text.
func TestAMovesRemedyIsAValue(t *testing.T) {
	const retry, cancel = "cluster move retry db/0", "cluster move cancel db/0"
	for _, c := range []struct {
		text   string
		remedy cluster.Remedy
		want   string
	}{
		{"lost (to end the move: naradctl-plane cluster move cancel db/0)",
			cluster.Remedy{Action: cluster.CancelMove}, cancel},
		{`lacks files: start the move again with "cluster move cancel" and "cluster move start"`,
			cluster.Remedy{Action: cluster.CancelMove}, cancel},
		{"a user differs, then cancel the move and start it again", cluster.Remedy{Action: cluster.CancelMove}, cancel},
		{"not enough free space: needs 2 GiB", cluster.Remedy{Action: cluster.FreeSpace}, cancel},
		{"too long (to allow it: naradctl-plane topic update db --max-pause 1m3s)",
			cluster.Remedy{Action: cluster.RaiseMaxPause, Argument: "1m3s"}, "topic update db --max-pause 1m3s"},
		{"fix the archive, or cancel the move and start it again to copy files", cluster.Remedy{}, retry},
	} {
		inLab(t, 1, func(l *lab) {
			l.join("a")
			l.has("a", "7.0")
			l.accepted(l.leader().Topics.CreateTopic(l.ctx, &planev1.CreateTopicRequest{
				Name: "db", Partitions: 1, Store: "redis", MaxPause: durationpb.New(time.Second),
			}))
			l.join("b")
			l.has("b", "7.0")
			l.open(l.state().Assignments[0], 0)
			l.accepted(l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "db", To: "b"}))
			a := l.moving()[0]
			const newest = uint32(feature.NewestAgent)
			check := func(source, destination uint32, text string, remedy cluster.Remedy, want string) {
				t.Helper()
				l.agent("a", func(a *agent) { a.report.Level = source })
				l.agent("b", func(a *agent) { a.report.Level = destination })
				l.report("b", cluster.MoveProgress{
					Partition: a.Partition, MoveID: a.MoveID, Phase: cluster.PhaseBlocked, LastError: text,
					Remedy: remedy,
				})
				findings := l.status().Findings
				blocked := func(f *planev1.StatusFinding) bool { return f.Cause == "move_blocked" }
				i := slices.IndexFunc(findings, blocked)
				if i < 0 || findings[i].NextCommand != "naradctl-plane "+want {
					t.Errorf("levels %d and %d: want %q in %v", source, destination, want, findings)
				}
			}
			check(newest, newest, "reworded", c.remedy, c.want)
			check(newest, newest, c.text, cluster.Remedy{}, retry)
			check(5, newest, c.text, cluster.Remedy{}, c.want)
			check(newest, 5, c.text, cluster.Remedy{}, c.want)
			// The suggested dry run must be accepted, although the move is active.
			check(newest, newest, "preflight failed: "+c.text,
				cluster.Remedy{Action: cluster.PrepareHosts}, "cluster move start db/0 --to b --dry-run")
			l.accepted(l.leader().Moves.PlanMoves(l.ctx, &planev1.PlanMovesRequest{Topic: "db", To: "b"}))
		})
	}
}
