// Command grafana writes the dashboards, one file each. `make dashboards` runs it. It is a separate module, so that the
// product does not depend on Grafana's builders.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

// panel is one graph. Each query is a pair of a legend and a PromQL expression.
type panel struct {
	title, unit, why string
	queries          [][2]string
}

type board struct {
	name, title string
	// byNode adds the variable $node, which selects an agent.
	byNode bool
	panels []panel
}

var boards = []board{
	{name: "cluster", title: "Cluster", panels: []panel{
		{"Nodes", "short", "A dead node's partitions are unavailable until it returns or is forgotten.", [][2]string{
			{"{{status}}", `sum by (status) (naradplane_nodes)`},
			{"unreachable", `sum(naradplane_nodes_unreachable)`}}},
		{"Leader", "short", "1 while there is a leader. At 0, start a quorum of controllers.", [][2]string{
			{"leaders", `sum(naradplane_leads) or vector(0)`}}},
		{"Unavailable partitions", "short",
			"By reason. naradctl-plane cluster status names their nodes, and what to do.", [][2]string{
				{"{{reason}}", `sum by (reason) (naradplane_partitions_unserved)`}}},
		{"Unhealthy partitions", "short", "By cause. naradctl-plane cluster status shows the error and the remedy.",
			[][2]string{
				{"{{cause}}", `sum by (cause) (naradplane_partitions_unhealthy)`}}},
		{"Unhealthy nodes", "short", "By cause, such as a stalled or full disk.", [][2]string{
			{"{{cause}}", `sum by (cause) (naradplane_nodes_unhealthy)`}}},
		{"Controllers up", "short", "Changes need a quorum. Agents keep serving without one.", [][2]string{
			{"controllers", `count(naradplane_revision)`}}},
		{"Partitions with problems", "short", "naradctl-plane cluster status names them.", [][2]string{
			{"{{instance}}", `naradnode_partition_problems`}}},
		{"Disks", "percentunit", "Fraction of space used.", [][2]string{
			{"{{instance}}", `1 - naradnode_disk_free_bytes / naradnode_disk_size_bytes`},
			{"{{instance}}", `1 - naradplane_disk_free_bytes / naradplane_disk_size_bytes`}}},
		{"Disks below their reserve", "short", "A full node rejects records, and a full controller does not lead.",
			[][2]string{
				{"nodes", `sum(naradnode_disk_full)`},
				{"controllers", `sum(naradplane_disk_full)`}}},
		{"Leases", "short", "1 while the node's lease is valid.", [][2]string{
			{"{{instance}}", `naradnode_lease_valid`}}},
		{"Certificates", "d", "Days until they expire. Replaced files are reloaded without a restart.", [][2]string{
			{"{{instance}}", `(naradnode_certificate_expiry_timestamp_seconds - time()) / 86400`},
			{"{{instance}}", `(naradplane_certificate_expiry_timestamp_seconds - time()) / 86400`}}},
		{"State changes", "ops", "Topics, moves, settings, registrations.", [][2]string{
			{"revisions", `max(rate(naradplane_revision[$__rate_interval]))`}}},
	}},
	{name: "moves", title: "Moves", panels: []panel{
		{"Moves in flight", "short", "By phase.", [][2]string{
			{"{{phase}}", `sum by (phase) (naradplane_moves_in_flight)`}}},
		{"Finished moves", "ops", "Forced ones were promoted without their source.", [][2]string{
			{"{{outcome}}", `sum by (outcome) (rate(naradplane_moves_total[$__rate_interval]))`}}},
		{"Copy throughput", "Bps", "", [][2]string{
			{"bytes", `sum(rate(naradplane_move_bytes_total[$__rate_interval]))`}}},
		{"Freeze duration", "s", "How long a partition accepts no writes during a handoff.", [][2]string{
			{"p50", `histogram_quantile(0.5, sum by (le) (rate(naradplane_move_freeze_seconds_bucket[$__rate_interval])))`},
			{"p99", `histogram_quantile(0.99, sum by (le) (rate(naradplane_move_freeze_seconds_bucket[$__rate_interval])))`}}},
		{"Retries, and freezes before the copy had caught up", "ops", "", [][2]string{
			{"retries", `sum(rate(naradplane_move_retries_total[$__rate_interval]))`},
			{"not caught up", `sum(rate(naradplane_move_non_converged_total[$__rate_interval]))`}}},
		{"Bytes left to drain", "bytes", "", [][2]string{
			{"bytes", `sum(naradplane_drain_left_bytes)`}}},
		{"Estimated drain time", "s", "Empty until a copy rate has been measured.", [][2]string{
			{"time", `max(naradplane_drain_left_seconds)`}}},
		{"Drain blockers", "short", "naradctl-plane cluster members NODE names each partition.", [][2]string{
			{"{{reason}}", `sum by (reason) (naradplane_drain_blocked) or vector(0)`}}},
	}},
	{name: "records", title: "Records", panels: []panel{
		{"Produced and consumed", "ops", "", [][2]string{
			{"accepted", `sum(rate(naradnode_ingress_accepted_records_total[$__rate_interval]))`},
			{"consumed", `sum(rate(naradnode_consumed_records_total[$__rate_interval]))`},
			{"acknowledged", `sum(rate(naradnode_acked_records_total[$__rate_interval]))`}}},
		{"Consumer lag (top 20)", "short", "Unacknowledged records per group.", [][2]string{
			{"{{topic}} {{group}}", `topk(20, sum by (topic, group) (naradnode_group_behind_records))`}}},
		{"Follower lag", "short", "Records not yet copied from the followed topic.", [][2]string{
			{"{{topic}}", `max by (topic) (naradplane_topic_behind_records)`}}},
		{"Records missed by followers", "short", "Retention removed them before they were copied.", [][2]string{
			{"{{topic}}", `max by (topic) (naradplane_topic_missed_records)`}}},
		{"Redeliveries", "ops", "Not acknowledged in time, or lost with an owner.", [][2]string{
			{"{{instance}}", `rate(naradnode_redelivered_records_total[$__rate_interval])`}}},
		{"Ingress queue", "short", "Accepted and durable, and not in a partition yet.", [][2]string{
			{"{{instance}}", `naradnode_ingress_records`}}},
		{"Rerouted records", "ops", "Their partition was frozen or its owner unreachable.", [][2]string{
			{"{{instance}}", `rate(naradnode_ingress_rerouted_records_total[$__rate_interval])`}}},
		{"Append retries", "ops", "An owner refused them, or answered too late.", [][2]string{
			{"refused", `sum(rate(naradnode_append_refused_total[$__rate_interval]))`},
			{"late", `sum(rate(naradnode_append_late_total[$__rate_interval]))`}}},
	}},
	{name: "calls", title: "Calls", panels: []panel{
		{"Request rate", "reqps", "By method, excluding per-record calls between agents.", [][2]string{
			{"{{rpc_method}}", `sum by (rpc_method) (rate(rpc_server_call_duration_seconds_count[$__rate_interval])) > 0`}}},
		{"Errors", "reqps", "By method and code. The manual lists what each means.", [][2]string{
			{"{{rpc_method}} {{rpc_response_status_code}}", `sum by (rpc_method, rpc_response_status_code) (rate(rpc_server_call_failures_total{rpc_response_status_code!="CANCELED"}[$__rate_interval])) > 0`}}},
		{"Latency (p99)", "s", "Consume and watch calls block by design.", [][2]string{
			{"{{rpc_method}}", `histogram_quantile(0.99, sum by (rpc_method, le) (rate(rpc_server_call_duration_seconds_bucket[$__rate_interval]))) > 0`}}},
	}},
	{name: "node", title: "One node", byNode: true, panels: []panel{
		{"Records", "ops", "", [][2]string{
			{"accepted", `rate(naradnode_ingress_accepted_records_total{instance="$node"}[$__rate_interval])`},
			{"consumed", `rate(naradnode_consumed_records_total{instance="$node"}[$__rate_interval])`}}},
		{"Ingress queue", "bytes", "", [][2]string{
			{"bytes", `naradnode_ingress_bytes{instance="$node"}`}}},
		{"Lease valid", "short", "", [][2]string{
			{"lease", `naradnode_lease_valid{instance="$node"}`}}},
		{"Partitions with a problem", "short", "", [][2]string{
			{"partitions", `naradnode_partition_problems{instance="$node"}`}}},
		{"Disk", "percentunit", "Fraction of space used.", [][2]string{
			{"disk", `1 - naradnode_disk_free_bytes{instance="$node"} / naradnode_disk_size_bytes{instance="$node"}`}}},
		{"CPU", "percentunit", "100% is one core.", [][2]string{
			{"agent", `rate(process_cpu_seconds_total{instance="$node"}[$__rate_interval])`}}},
		{"Memory", "bytes", "", [][2]string{
			{"resident", `process_resident_memory_bytes{instance="$node"}`}}},
	}},
}

// leaderGauge matches the gauges that describe the leader or that only the leader reports.
var leaderGauge = regexp.MustCompile(
	`naradplane_(leads|nodes\w*|moves_in_flight|partitions_\w+|drain_\w+|topic_\w+)(\{[^}]*\})?`)

// fromCurrentLeader restricts the gauges that match leaderGauge to the controller that reported them last. Series
// pushed over OTLP are not marked stale, so a former leader's series would be counted for another five minutes.
func fromCurrentLeader(query string) string {
	const leader = `topk(1, timestamp(naradplane_nodes{status="alive"}))`
	return leaderGauge.ReplaceAllString(query, "($0 and on (instance) "+leader+")")
}

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: grafana DIRECTORY")
		os.Exit(2)
	}
	for _, b := range boards {
		if err := write(os.Args[1], b); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", b.name, err)
			os.Exit(1)
		}
	}
}

func write(dir string, b board) error {
	d, err := build(b)
	if err != nil {
		return err
	}
	text, err := json.MarshalIndent(d, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, b.name+".json"), append(text, '\n'), 0o644)
}

func build(b board) (dashboard.Dashboard, error) {
	d := dashboard.NewDashboardBuilder("naradctl-plane: "+b.title).Uid("naradctl-plane-"+b.name).
		Tags([]string{"naradctl-plane"}).
		Refresh("30s").Time("now-1h", "now").
		WithVariable(dashboard.NewDatasourceVariableBuilder("datasource").Type("prometheus").Label("Prometheus"))
	source := common.DataSourceRef{Type: ptr("prometheus"), Uid: ptr("${datasource}")}
	if b.byNode {
		query := "label_values(naradnode_lease_valid, instance)"
		d.WithVariable(dashboard.NewQueryVariableBuilder("node").Label("Node").Datasource(source).
			Query(dashboard.StringOrMap{String: &query}).Refresh(dashboard.VariableRefreshOnTimeRangeChanged))
	}
	for _, p := range b.panels {
		t := timeseries.NewPanelBuilder().Title(p.title).Description(p.why).Unit(p.unit).Min(0).Datasource(source).
			Span(12).Height(8)
		t.Legend(common.NewVizLegendOptionsBuilder().ShowLegend(true).
			DisplayMode(common.LegendDisplayModeList).Placement(common.LegendPlacementBottom))
		t.Tooltip(common.NewVizTooltipOptionsBuilder().Mode(common.TooltipDisplayModeMulti).
			Sort(common.SortOrderDescending))
		for i, q := range p.queries {
			t.WithTarget(prometheus.NewDataqueryBuilder().RefId(string(rune('A' + i))).LegendFormat(q[0]).
				Expr(fromCurrentLeader(q[1])))
		}
		d.WithPanel(t)
	}
	return d.Build()
}

func ptr[T any](v T) *T { return &v }
