package arch

import (
	"go/ast"
	"path"
	"slices"
	"strings"
	"testing"
)

// wallCalls strip a time's monotonic reading, so comparisons with the result are affected by wall-clock steps.
var wallCalls = []string{"UTC", "Local", "In", "Round", "Truncate", "Unix", "UnixMicro", "UnixMilli",
	"UnixNano", "AsTime"}

// wallUses lists the permitted wallCalls by file. They display or store a time, or compare record timestamps; none
// affects a lease, a freeze, a death verdict or a backoff. Some are unrelated methods with the same name.
var wallUses = map[string][]string{
	"fsm/restore.go":                    {"UnixMicro"},               // orders restores
	"fsm/codec.go":                      {"UnixNano", "Unix", "UTC"}, // stored timestamps
	"controller/internal/api/health.go": {"Round"},                   // of a duration
	// of a backup's displayed age
	"controller/internal/report/status_backups.go": {"Round"},
	// displayed certificate expiry
	"internal/reporttext/reporttext.go":                 {"UTC"},
	"controller/internal/report/status_certificates.go": {"UTC"},
	"controller/internal/leader/controller.go":          {"Round"},    // the leader's reconcile round
	"controller/internal/leader/propose.go":             {"UnixNano"}, // stored timestamps
	// the displayed time at which files were replaced
	"controller/internal/leader/heartbeat_events.go": {"AsTime"},
	"nodeagent/directory/integrity_replacements.go":  {"Unix"},
	// filters events by timestamp
	"controller/internal/api/events.go":      {"AsTime"},
	"controller/internal/report/estimate.go": {"Round"}, // of a duration
	"controller/internal/report/health.go":   {"Round"}, // of a duration
	// the rebalance window is in wall-clock time
	"controller/internal/leader/window.go":        {"In", "Truncate"},
	"nodeagent/partitionlog/retention_preview.go": {"UnixMilli"}, // compared with record times
	"nodeagent/partitionlog/store_unserved.go":    {"UnixMilli"}, // the same
	"internal/rpc/wire/wire.go":                   {"AsTime"},    // stored timestamps
	// validates a grant's expiry date
	"controller/internal/leader/access.go": {"Unix"},
	// displayed age of a copy
	"nodeagent/ctime_linux.go":     {"Unix"},
	"nodeagent/dataplane/owned.go": {"UnixMilli"},           // a record's time
	"nodeagent/dataplane/peek.go":  {"AsTime", "UnixMilli"}, // compared with record times
	// derives an offset above all earlier ones
	"nodeagent/partitionlog/repair_missing.go": {"UnixMicro"},
	"nodeagent/partitionlog/log_gaps.go":       {"UnixMilli"}, // compared with record times
	"nodeagent/partitionlog/damage_scrub.go":   {"UnixMilli"}, // compared with record times
	"nodeagent/dataplane/produce.go":           {"UnixMilli"}, // a record's time
	// compared with record times
	"nodeagent/dataplane/reset.go":         {"AsTime", "UnixMilli"},
	"nodeagent/directory/audit_arrival.go": {"Unix"}, // a file's time
	// compares the wall clock with those of other hosts
	"nodeagent/skew.go":                           {"UnixMilli", "AsTime"},
	"controller/internal/liveness/clocks.go":      {"AsTime"},
	"controller/internal/report/status_clocks.go": {"Round", "UTC"}, // displayed
	// compared with record times
	"nodeagent/partitionlog/audit_source.go": {"UnixMilli"},
	"nodeagent/directory/audit_baseline.go":  {"Unix"}, // a file's time
	// compared with file times
	"nodeagent/directory/integrity_fingerprint.go": {"UnixNano"},
	"nodeagent/directory/filesource_digest.go":     {"UnixNano"},
	"transfer/fetch_batch.go":                      {"Truncate"},          // of a staged file
	"transfer/dest_begin.go":                       {"Round", "Truncate"}, // of a duration
	"nodeagent/directory/staging_file.go":          {"Truncate"},          // of a file
	// retention uses record times
	"nodeagent/partitionlog/retention.go":   {"UnixMilli"},
	"nodeagent/partitionlog/log_tail.go":    {"Truncate"}, // of a file
	"nodeagent/partitionlog/log_open.go":    {"Truncate"}, // of a file
	"nodeagent/partitionlog/staging.go":     {"Truncate"}, // of a file
	"transfer/fetch_patch.go":               {"Truncate"}, // of a staged file
	"transfer/fetch.go":                     {"Truncate"}, // of a staged file
	"transfer/dest_precopy.go":              {"Truncate"}, // of a staged file
	"transfer/store/storetest/serve.go":     {"UnixMilli"},
	"transfer/store/storetest/staging.go":   {"Truncate"},
	"transfer/store/storetest/storetest.go": {"UnixMilli"},
}

// TestNoDecisionByTheWallClock checks that leases, freezes, death verdicts and retries use monotonic time, so that a
// clock step neither thaws a partition early nor declares a node dead.
func TestNoDecisionByTheWallClock(t *testing.T) {
	used := map[string]bool{}
	for _, f := range loadFiles(t) {
		if f.test() || f.generated() || !timed(f.path) {
			continue
		}
		for _, c := range wallTimes(f) {
			used[f.path+" "+c.name] = true
			if !slices.Contains(wallUses[f.path], c.name) {
				t.Errorf("%s: .%s() drops the monotonic reading of a time; if nothing is decided by it, "+
					"say so in wallUses", f.position(c.at), c.name)
			}
		}
	}
	for file, names := range wallUses {
		for _, n := range names {
			if !used[file+" "+n] {
				t.Errorf("wallUses permits .%s() in %s, which has none", n, file)
			}
		}
	}
}

func timed(file string) bool {
	for _, dir := range []string{"consensus", "fsm", "controller", "internal/reporttext",
		"internal/rpc/wire", "nodeagent", "planner", "transfer"} {
		if strings.HasPrefix(path.Dir(file)+"/", dir+"/") {
			return true
		}
	}
	return false
}

type wallTime struct {
	name string
	at   ast.Node
}

func wallTimes(f goFile) (out []wallTime) {
	ast.Inspect(f.tree, func(n ast.Node) bool {
		if c, ok := n.(*ast.CallExpr); ok {
			if s, ok := c.Fun.(*ast.SelectorExpr); ok && slices.Contains(wallCalls, s.Sel.Name) {
				out = append(out, wallTime{s.Sel.Name, c})
			}
		}
		return true
	})
	return out
}

// TestEveryFaultPointIsArmed requires a test that arms each fault point.
func TestEveryFaultPointIsArmed(t *testing.T) {
	armed := map[string]bool{}
	var points []string
	for _, f := range loadFiles(t) {
		switch {
		case f.path == "internal/faults/faults.go":
			ast.Inspect(f.tree, func(n ast.Node) bool {
				if v, ok := n.(*ast.ValueSpec); ok && len(v.Values) == 1 {
					points = append(points, v.Names[0].Name)
				}
				return true
			})
		case path.Dir(f.path) == "test/cluster":
			ast.Inspect(f.tree, func(n ast.Node) bool {
				if s, ok := n.(*ast.SelectorExpr); ok {
					if x, ok := s.X.(*ast.Ident); ok && x.Name == "faults" {
						armed[s.Sel.Name] = true
					}
				}
				return true
			})
		}
	}
	if len(points) < 20 {
		t.Fatalf("only %d fault points were found", len(points))
	}
	for _, p := range points {
		if !armed[p] {
			t.Errorf("no test in test/cluster arms faults.%s", p)
		}
	}
}
