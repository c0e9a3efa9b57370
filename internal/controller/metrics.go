package controller

import (
	"context"
	"math"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// instruments holds the controller's metrics and records its traces. No label names a partition, so the number of
// series is bounded. Only the leader reports cluster-wide gauges, so that sums over controllers are correct. Counters
// count the commands proposed through this controller.
type instruments struct {
	*core

	ended, bytes, nonConverged, retries metric.Int64Counter
	freeze                              metric.Float64Histogram
	registration                        metric.Registration
}

// The freeze histogram's name and help text are exported so that the daemon can publish it before the first move.
const (
	FreezeMetric = "naradplane_move_freeze_seconds"
	FreezeHelp   = "Freeze duration, from the source's lock to the committed flip."
)

// FreezeBounds returns the freeze histogram's buckets, in seconds. A typical freeze lasts milliseconds.
func FreezeBounds() []float64 {
	return []float64{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30}
}

// gaugeHelp has the help texts of the integer gauges that observe sets.
var gaugeHelp = map[string]string{
	"naradplane_moves_in_flight":      "Moves by phase.",
	"naradplane_nodes":                "Nodes by status.",
	"naradplane_nodes_unreachable":    "Live nodes that are unreachable at their advertised address.",
	"naradplane_drain_blocked":        "Partitions, copies or records that block a drain, by reason.",
	"naradplane_drain_left_bytes":     "Bytes still to be moved off draining nodes.",
	"naradplane_revision":             "Revision of this controller's state.",
	"naradplane_topic_behind_records": "Lag of a follower topic in records, by topic.",
	"naradplane_topic_missed_records": "Records that retention removed before a follower topic copied them, by topic.",
	"naradplane_disk_full":            "1 while this controller's disk has less than its reserve left.",
	"naradplane_leads":                "1 while this controller leads.",
	"naradplane_partitions_unhealthy": "Partitions that cannot be fully read or written, by cause.",
	"naradplane_nodes_unhealthy":      "Nodes with a node-level problem, by cause.",
	"naradplane_partitions_unserved":  "Partitions that are not served, by reason.",
}

func newInstruments(c *core) *instruments {
	m := c.cfg.Meter
	i := &instruments{core: c}
	// Creating an instrument fails only for an invalid name, and even then returns a usable instrument.
	i.ended, _ = m.Int64Counter("naradplane_moves_total", metric.WithDescription("Ended moves by outcome."))
	i.bytes, _ = m.Int64Counter("naradplane_move_bytes_total", metric.WithUnit("By"),
		metric.WithDescription("Bytes of moves that opened at their destination."))
	i.freeze, _ = m.Float64Histogram(FreezeMetric, metric.WithUnit("s"),
		metric.WithDescription(FreezeHelp), metric.WithExplicitBucketBoundaries(FreezeBounds()...))
	i.nonConverged, _ = m.Int64Counter("naradplane_move_non_converged_total",
		metric.WithDescription("Moves whose catch-up ended without converging."))
	i.retries, _ = m.Int64Counter("naradplane_move_retries_total",
		metric.WithDescription("Move attempts after the first."))
	drainTime, _ := m.Float64ObservableGauge("naradplane_drain_left_seconds",
		metric.WithDescription("Estimated time until all drains finish; NaN if unknown."))
	gauges, all := map[string]metric.Int64ObservableGauge{}, []metric.Observable{drainTime}
	for name, help := range gaugeHelp {
		gauges[name], _ = m.Int64ObservableGauge(name, metric.WithDescription(help))
		all = append(all, gauges[name])
	}
	i.registration, _ = m.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		left, leads := i.observe(func(name string, n int, label ...string) {
			var of []metric.ObserveOption
			if len(label) == 2 {
				of = append(of, metric.WithAttributes(attribute.String(label[0], label[1])))
			}
			o.ObserveInt64(gauges[name], int64(n), of...)
		})
		if leads {
			o.ObserveFloat64(drainTime, left)
		}
		return nil
	}, all...)
	// Initialize the counters, so that their series exist before the first move.
	ctx := context.Background()
	for _, k := range []cluster.OutcomeKind{cluster.OutcomeFlipped, cluster.OutcomeForced, cluster.OutcomeCancelled} {
		i.ended.Add(ctx, 0, metric.WithAttributes(attribute.String("outcome", k.String())))
	}
	for _, k := range []metric.Int64Counter{i.bytes, i.nonConverged, i.retries} {
		k.Add(ctx, 0)
	}
	return i
}

// close unregisters the gauges. The counters remain usable.
func (i *instruments) close() {
	if i.registration != nil {
		_ = i.registration.Unregister() // it only fails when it was never registered
	}
}

// maxFollowing bounds the follower topics that have their own series.
const maxFollowing = 200

// observe calls set for each gauge, with an optional label name and value. On the leader it also returns the estimated
// seconds until all drains finish.
func (i *instruments) observe(set func(name string, n int, label ...string)) (drainsLeft float64, leads bool) {
	leads = i.backend.Status().IsLeader()
	bit := map[bool]int{true: 1}
	set("naradplane_leads", bit[leads])
	set("naradplane_disk_full", bit[i.checkDiskSpace() != nil])
	if !leads {
		set("naradplane_revision", int(fsm.Get(i.machine, fsm.Reader.Revision)))
		return 0, false
	}
	all := func(name, label string, counts map[string]int) {
		for value, n := range counts {
			set(name, n, label, value)
		}
	}
	state := i.readUnsettled()
	g := report.Measure(i.snapshot(state))
	set("naradplane_revision", int(state.Revision))
	for _, f := range g.Followers[:min(len(g.Followers), maxFollowing)] {
		set("naradplane_topic_behind_records", int(f.Behind), "topic", f.Topic)
		set("naradplane_topic_missed_records", int(f.Missed), "topic", f.Topic)
	}
	all("naradplane_moves_in_flight", "phase", g.MovesByPhase)
	all("naradplane_nodes", "status", g.NodesByStatus)
	all("naradplane_drain_blocked", "reason", g.DrainBlockers)
	all("naradplane_partitions_unserved", "reason", g.Unserved)
	all("naradplane_partitions_unhealthy", "cause", g.UnhealthyPartitions)
	all("naradplane_nodes_unhealthy", "cause", g.UnhealthyNodes)
	set("naradplane_nodes_unreachable", g.Unreachable)
	set("naradplane_drain_left_bytes", int(g.Drain.GetRemainingBytes()))
	if g.Drain.GetEta() == nil {
		return math.NaN(), true
	}
	return g.Drain.GetEta().AsDuration().Seconds(), true
}

// applied updates the counters for a command that changed the state.
func (i *instruments) applied(cmd *storagev1.Command) {
	ctx := context.Background()
	ended := func(k cluster.OutcomeKind) {
		i.ended.Add(ctx, 1, metric.WithAttributes(attribute.String("outcome", k.String())))
	}
	switch v := cmd.GetCommand().(type) {
	case *storagev1.Command_CompleteMove:
		ended(cluster.OutcomeFlipped)
	case *storagev1.Command_ForceCompleteMove:
		ended(cluster.OutcomeForced)
	case *storagev1.Command_CancelMove:
		ended(cluster.OutcomeCancelled)
	case *storagev1.Command_SetTarget:
		if v.SetTarget.GetExpectTarget() != "" { // a retarget cancels the previous move
			ended(cluster.OutcomeCancelled)
		}
	case *storagev1.Command_ReportOpened:
		s := v.ReportOpened.GetStats()
		if s == nil {
			return
		}
		i.bytes.Add(ctx, int64(s.GetBytes()))
		i.freeze.Record(ctx, time.Duration(s.GetFreeze()).Seconds())
		if !s.GetConverged() {
			i.nonConverged.Add(ctx, 1)
		}
		if s.GetAttempts() > 1 {
			i.retries.Add(ctx, int64(s.GetAttempts()-1))
		}
	}
}
