package leader

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/planner"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// wantStatus fails the test unless a finding contains words, has verdict v and suggests the command next.
func wantStatus(t *testing.T, s *planev1.GetClusterStatusResponse, v planev1.ClusterVerdict, words, next string) {
	t.Helper()
	for _, f := range s.Findings {
		if strings.Contains(f.Text, words) {
			if f.Verdict != v || !strings.Contains(f.NextCommand, next) {
				t.Errorf("%q has verdict %d and points to %q; want %d and %q",
					f.Text, f.Verdict, f.NextCommand, v, next)
			}
			return
		}
	}
	t.Errorf("no finding says %q: %+v", words, s.Findings)
}

// report sets the move progress in an agent's heartbeats.
func (l *lab) report(id cluster.NodeID, moves ...cluster.MoveProgress) {
	l.agent(id, func(a *agent) {
		a.report.Moves = nil
		for _, m := range moves {
			a.report.Moves = append(a.report.Moves, wire.MoveProgressToProto(m))
		}
	})
	l.beat()
}

// inMeasuredLab is inLab with one controller and a meter. measure returns each series' value, or a histogram's count.
func inMeasuredLab(t *testing.T, fn func(l *lab, measure func() map[string]int64)) {
	t.Helper()
	reader := metric.NewManualReader()
	meter := metric.NewMeterProvider(metric.WithReader(reader)).Meter("test")
	inLabWith(t, 1, func(c *Config) { c.Meter = meter }, func(l *lab) {
		fn(l, func() map[string]int64 {
			var rm metricdata.ResourceMetrics
			must(t, reader.Collect(l.ctx, &rm))
			return seriesOf(rm)
		})
	})
}

func seriesOf(rm metricdata.ResourceMetrics) map[string]int64 {
	got := map[string]int64{}
	for _, sm := range rm.ScopeMetrics {
		for _, m := range sm.Metrics {
			var points []metricdata.DataPoint[int64]
			switch d := m.Data.(type) {
			case metricdata.Sum[int64]:
				points = d.DataPoints
			case metricdata.Gauge[int64]:
				points = d.DataPoints
			case metricdata.Histogram[float64]:
				got[m.Name] = int64(d.DataPoints[0].Count)
			}
			for _, p := range points {
				name := m.Name
				for _, kv := range p.Attributes.ToSlice() {
					name += "{" + string(kv.Key) + "=" + kv.Value.AsString() + "}"
				}
				got[name] = p.Value
			}
		}
	}
	return got
}

// startDrain drains node a of two, and returns the two moves in flight.
func startDrain(l *lab, partitions uint32) []cluster.Assignment {
	l.join("a", "b")
	l.topic("t", partitions)
	l.pass(8 * time.Second)
	l.settings(func(s *cluster.Settings) { s.MaxInFlightMoves = 2 })
	l.g.OK(l.drain("a"))
	l.pass(time.Second)
	moving := l.moving()
	if len(moving) != 2 {
		l.t.Fatalf("moving: %v", moving)
	}
	return moving
}

// The member list, the status and the metrics report each partition that blocks a drain, with its reason.
func TestStuckDrainIsNamed(t *testing.T) {
	inMeasuredLab(t, func(l *lab, measure func() map[string]int64) {
		moving := startDrain(l, 4)
		stuck, failing := moving[0], moving[1]
		l.report("b",
			cluster.MoveProgress{Partition: stuck.Partition, MoveID: stuck.MoveID, Phase: cluster.PhaseBlocked,
				Attempt: 1, LastError: "not enough room: needs 2 GiB, has 1 GiB"},
			cluster.MoveProgress{Partition: failing.Partition, MoveID: failing.MoveID, Phase: cluster.PhaseWaiting,
				Attempt: 4, LastError: "read 0.log: input/output error"})
		l.pass(6 * time.Second)
		want := map[string]string{
			"move_blocked": fmt.Sprintf("partition t/%d: its move to b is blocked: not enough room: needs 2 GiB, "+
				"has 1 GiB; once that is fixed, the move continues automatically "+
				"(to resolve: naradctl-plane cluster move retry t/%[1]d)", stuck.Partition.Index),
			"move_retrying": fmt.Sprintf("partition t/%d: its move to b failed 4 times and will be retried: "+
				"read 0.log: input/output error (to resolve: naradctl-plane cluster move retry t/%[1]d)",
				failing.Partition.Index),
			"owned": "it owns 2 partitions",
		}
		got := map[string]string{}
		for _, b := range l.member("a").GetDrainBlockers() {
			got[b.Reason] = b.Text
			if (b.Partition != nil) != (b.Reason == "move_blocked" || b.Reason == "move_retrying") {
				t.Errorf("%+v names its partition wrongly", b)
			}
		}
		for reason, text := range want {
			if got[reason] != text {
				t.Errorf("%s: got %q, want %q", reason, got[reason], text)
			}
		}
		s := l.status()
		if s.Verdict != stalled {
			t.Errorf("verdict %d: %+v", s.Verdict, s.Findings)
		}
		cause, _, _ := strings.Cut(want["move_blocked"], " (to resolve")
		wantStatus(t, s, stalled, "node a can't leave: "+cause,
			fmt.Sprintf("cluster move retry t/%d", stuck.Partition.Index))
		g := measure()
		for series, n := range map[string]int64{
			"naradplane_drain_blocked{reason=move_blocked}": 1, "naradplane_drain_blocked{reason=move_retrying}": 1,
			"naradplane_drain_blocked{reason=owned}": 2, "naradplane_drain_blocked{reason=no_space}": 0,
		} {
			if v, ok := g[series]; !ok || v != n {
				t.Errorf("%s is %d (%t), want %d", series, v, ok, n)
			}
		}
		// Stuck moves hold no slot, so the others proceed. The drain finishes once the disk has space.
		l.report("b")
		l.flipAll()
		l.pass(2 * time.Second)
		if got := l.state().Holdings["a"].Owned; got != 0 {
			t.Errorf("a still owns %d", got)
		}
	})
}

// Each partition of a dead, draining node is reported with its target, its progress and what it waits for, including
// those without a target.
func TestDrainOfADeadNodeIsNamed(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		moving := startDrain(l, 6)
		l.agent("a", func(a *agent) { a.silent = true })
		l.pass(time.Minute)
		copied := moving[0]
		l.report("b", cluster.MoveProgress{
			Partition: copied.Partition, MoveID: copied.MoveID, Phase: cluster.PhaseWaiting, Attempt: 1, Done: 1 << 20,
			Total: 2 << 20, LastError: "source a is dead; promotion after 2m0s",
		})
		l.pass(6 * time.Second)
		want := []string{
			fmt.Sprintf("partition t/%d: its move to b, which holds 1.0 MiB of 2.0 MiB, is waiting: "+
				"source a is dead, and the copy is not promoted automatically", copied.Partition.Index),
			fmt.Sprintf("partition t/%d: its move to b, which holds an unknown part of it, is waiting: "+
				"source a is dead",
				moving[1].Partition.Index),
		}
		named, member := map[cluster.PartitionID]string{}, l.member("a")
		for _, b := range member.GetDrainBlockers() {
			if b.Partition != nil {
				p := wire.PartitionFromProto(b.Partition)
				if named[p] != "" {
					t.Errorf("%s is named twice", p)
				}
				named[p] = b.Text
				if b.Reason != "owner_dead" {
					t.Errorf("%s: reason %s", b.Text, b.Reason)
				}
			}
		}
		if len(named) != 3 || named[copied.Partition] != want[0] || named[moving[1].Partition] != want[1] {
			t.Errorf("named: %v, want the 3 of a, two of them as %q", named, want)
		}
		for _, text := range want {
			if !slices.Contains(member.Blockers, text) {
				t.Errorf("not in short: %q", text)
			}
		}
	})
}

// The status reports each problem with the command to run next.
func TestStatusNamesEachProblem(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c")
		topic := l.topic("t", 6)
		l.pass(8 * time.Second)
		l.agent("b", func(a *agent) { a.report.DiskFreeBytes = disk / 100 })
		l.pass(3 * time.Second)
		wantStatus(t, l.status(), degraded, "node b's disk is 99 % full (high_disk_percent=90)", "du -xah")
		l.agent("b", func(a *agent) {
			a.report.DiskFreeBytes = disk / 2
			a.report.Unserved = []*planev1.PartitionProblem{
				{Partition: &planev1.Partition{TopicId: uint64(topic.ID), Index: 1}, Text: "state file is damaged"},
			}
			a.report.UnservedCount = 3
			a.report.Opening, a.report.OpeningCount = &planev1.Partition{TopicId: uint64(topic.ID)}, 9
		})
		l.pass(3 * time.Second)
		s := l.status()
		wantStatus(t, s, degraded,
			"partition t/1 is not served: its owner b reports open_failed: state file is damaged", nextRestart)
		wantStatus(t, s, degraded, "node b reports open_failed for 2 more partitions", nextRestart)
		l.agent("b", func(a *agent) { a.report.Unserved, a.report.UnservedCount, a.report.OpeningCount = nil, 0, 0 })
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		l.g.OK(l.drain("a"))
		l.pass(6 * time.Second)
		s = l.status()
		wantStatus(t, s, stalled, "rebalancing is paused: 2 moves are waiting", "rebalance resume")
		wantStatus(t, s, stalled, "node a can't leave: rebalancing is paused", "rebalance resume")
		if s.Verdict != stalled || s.NextCommand == "" || s.Estimate == nil || s.Estimate.MovesWaiting != 2 {
			t.Errorf("status %+v, estimate %+v", s, s.Estimate)
		}
		l.agent("c", func(a *agent) { a.silent = true })
		l.pass(15 * time.Second)
		wantStatus(t, l.status(), degraded, "node c has been silent", nextRestart)
		l.pass(30 * time.Second)
		wantStatus(t, l.status(), degraded, "node c is dead and owns 2 partitions", nextRestart)
	})
}

// PlanMoves reports the effect of a hypothetical change without applying it.
func TestPlanMovesChangesNothing(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.topic("t", 8)
		l.pass(8 * time.Second)
		l.settings(func(s *cluster.Settings) { s.MaxInFlightMoves = 3 })
		before := l.state().Revision
		f, err := l.leader().Moves.PlanMoves(l.ctx, &planev1.PlanMovesRequest{Drain: []string{"a"}, AddNodes: 1})
		must(t, err)
		if len(f.Moves) != 4 || f.Moves[2].Waits != "" ||
			!strings.Contains(f.Moves[3].Waits, "max_in_flight_moves=3") || len(f.Blocked) != 0 {
			t.Errorf("plan %+v", f)
		}
		counts := map[string]uint32{}
		for _, n := range f.Nodes {
			counts[n.NodeId] = n.OwnedAfter
		}
		if want := map[string]uint32{"a": 0, "b": 4, "new-1": 4}; fmt.Sprint(counts) != fmt.Sprint(want) {
			t.Errorf("after: %v, want %v", counts, want)
		}
		if l.state().Revision != before || len(l.moving()) != 0 {
			t.Error("it changed something")
		}
		l.refused(cluster.ReasonNotFound)(l.leader().Moves.PlanMoves(l.ctx,
			&planev1.PlanMovesRequest{Drain: []string{"z"}}))
		l.refused(cluster.ReasonInvalid)(l.leader().Moves.PlanMoves(l.ctx,
			&planev1.PlanMovesRequest{AddNodes: planner.MaxAdd + 1}))

		e, err := l.leader().Moves.ExplainPartition(l.ctx, &planev1.ExplainPartitionRequest{Topic: "t"})
		if err != nil || e.State != planev1.PlacementState_PLACEMENT_STATE_SETTLED ||
			!strings.Contains(e.Reasons[0], "share is 4 of 8") {
			t.Errorf("explanation %+v, %v", e, err)
		}
		l.refused(cluster.ReasonNotFound)(l.leader().Moves.ExplainPartition(l.ctx,
			&planev1.ExplainPartitionRequest{Topic: "t", Index: 99}))
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		l.g.OK(l.drain("a"))
		a := slices.IndexFunc(l.state().Assignments, func(a cluster.Assignment) bool { return a.Owner == "a" })
		e, err = l.leader().Moves.ExplainPartition(l.ctx,
			&planev1.ExplainPartitionRequest{Topic: "t", Index: uint32(a)})
		if err != nil || e.State != planev1.PlacementState_PLACEMENT_STATE_HELD_BACK || !strings.Contains(e.Reasons[0],
			"rebalancing is paused") || !strings.Contains(e.NextCommand, "rebalance resume") {
			t.Errorf("explanation %+v, %v", e, err)
		}
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = false })
		l.pass(time.Second)
		moving := l.moving()[0]
		l.report("b", cluster.MoveProgress{
			Partition: moving.Partition, MoveID: moving.MoveID, Phase: cluster.PhaseBlocked,
			LastError: "not enough room",
		})
		e, err = l.leader().Moves.ExplainPartition(l.ctx,
			&planev1.ExplainPartitionRequest{Topic: "t", Index: moving.Partition.Index})
		if err != nil || e.State != planev1.PlacementState_PLACEMENT_STATE_MOVING ||
			!slices.Contains(e.Reasons, "the move is blocked: not enough room; once that is fixed, the move "+
				"continues automatically") {
			t.Errorf("explanation %+v, %v", e, err)
		}
		l.agent("a", func(a *agent) { a.silent = true })
		l.pass(40 * time.Second)
		e, err = l.leader().Moves.ExplainPartition(l.ctx,
			&planev1.ExplainPartitionRequest{Topic: "t", Index: moving.Partition.Index})
		if err != nil || !slices.ContainsFunc(e.Reasons, func(r string) bool {
			return strings.Contains(r, "its source a is dead")
		}) {
			t.Errorf("explanation %+v, %v", e, err)
		}
	})
}
