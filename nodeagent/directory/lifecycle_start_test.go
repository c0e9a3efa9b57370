package directory

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const startTableHead = `# When a service may start

TestStartTable prints this table from mayStart in [lifecycle_start.go](../lifecycle_start.go), which defines the triggers and verdicts.
Each row begins with the copy's [state](../lifecycle_state.go). Unless the row says otherwise, the service has run on the copy.
After the verdict "start", serve still refuses a directory whose files were deleted, and starts no second server.

| Copy | Reconcile | Offline | Agent restart | Thaw | Operator |
|---|---|---|---|---|---|
`

// startRows lists the rows of the table as "situation: variation; variation".
const startRows = `closed: no copy; never served; freeze recorded; released; other token
closed, fenced: awaiting its flip; yielded; stranded
closed, maintenance: unit stopped
closed, kept unit: unit busy; unit stopped
start failed: unit stopped; files lost
start failed, maintenance: started by hand; only postponed; latest start failed
open: maintenance; released; external driver; files lost; containers not reproducible; stranded
open, freeze recorded: thaw failed
exited: external driver; files lost; released; containers taken down; backoff; backoff, started by hand
exited, relocated: unproven
exited, maintenance: started by hand; latest start failed; external driver
exited, external driver, unreadable file: maintenance
closed, unreadable file: maintenance; maintenance, still running
exited, kept unit: unit busy; unit stopped; unit stopped, maintenance; unit stopped, stopped in maintenance
frozen: other token; maintenance; stopped in maintenance; stopped in maintenance, maintenance
frozen, stranded: stopped in maintenance, maintenance`

var startConditions = map[string]func(*startFacts){
	"closed":       func(f *startFacts) { f.state = stateClosed },
	"start failed": func(f *startFacts) { f.state, f.down, f.service.openErr = stateStartFailed, true, os.ErrClosed },
	"open":         func(f *startFacts) { f.state = stateOpen },
	"exited":       func(f *startFacts) { f.state, f.down, f.noServer = stateExited, true, true },
	"frozen":       func(f *startFacts) { f.state, f.record.Frozen, f.fenced = stateFrozen, true, true },

	"no copy":           func(f *startFacts) { f.record = nil },
	"awaiting its flip": func(f *startFacts) { f.record.Pending = &store.Pending{} },
	"never served":      func(f *startFacts) { f.record.Files = nil },
	"yielded":           func(f *startFacts) { f.record.YieldedTo = "other" },
	"freeze recorded":   func(f *startFacts) { f.record.Frozen = true },
	"stranded":          func(f *startFacts) { f.record.Stranded, f.record.Frozen = &store.Stranding{}, true },
	"released":          func(f *startFacts) { f.record.Released, f.down = true, false },

	"fenced":                      func(f *startFacts) { f.fenced = true },
	"other token":                 func(f *startFacts) { f.otherToken = true },
	"thaw failed":                 func(f *startFacts) { f.down = true },
	"files lost":                  func(f *startFacts) { f.lostFiles = errors.New("deleted") },
	"still running":               func(f *startFacts) { f.serverRuns = true },
	"unreadable file":             func(f *startFacts) { f.unreadable = true },
	"external driver":             func(f *startFacts) { f.external, f.noServer = true, false },
	"maintenance":                 func(f *startFacts) { f.maintenance, f.mayBeRestoring = true, f.down },
	"stopped in maintenance":      func(f *startFacts) { f.service.stoppedInMaintenance = true },
	"latest start failed":         func(f *startFacts) { f.driverFailed = true },
	"only postponed":              func(f *startFacts) { f.service.openErr = nil },
	"started by hand":             func(f *startFacts) { f.noServer, f.mayBeRestoring = false, false },
	"backoff":                     func(f *startFacts) { f.service.due = f.now.Add(time.Second) },
	"kept unit":                   func(f *startFacts) { f.unit = "db.service" },
	"unit busy":                   func(f *startFacts) { f.unitBusy = true },
	"unit stopped":                func(f *startFacts) { f.unitStopped = true },
	"containers taken down":       func(f *startFacts) { f.takenDown = true },
	"containers not reproducible": func(f *startFacts) { f.notRecreatable = errors.New("edited") },

	"relocated": func(f *startFacts) { f.relocation = contract.Relocation{Dir: "/b", Kind: contract.RunsElsewhere} },
	"unproven":  func(f *startFacts) { f.relocation.Kind = contract.Unproven },
}

// TestStartTable checks that testdata/starts.md matches mayStart. With REWRITE=1 it updates the file.
func TestStartTable(t *testing.T) {
	table := startTableHead
	for _, row := range tableRows(startRows) {
		f := startFacts{record: &record{Name: "db/0", Files: &fingerprint{}}}
		for condition := range strings.SplitSeq(row, ", ") {
			startConditions[condition](&f)
		}
		table += "| " + row
		for by := byReconcile; by <= byOperator; by++ {
			v, err := mayStart(by, f)
			if (err != nil) != (v == verdictRefuse || v == verdictPostpone) {
				t.Errorf("%s: trigger %d gets %q with the error %v", row, by, v, err)
			}
			table += " | " + string(v)
		}
		table += " |\n"
	}
	compareTable(t, "testdata/starts.md", table)
}

func TestPostponedStartOffersOnlyARestartThatIsAllowed(t *testing.T) {
	for row, want := range map[string]bool{
		"start failed, maintenance, latest start failed":         true,
		"exited, maintenance, latest start failed":               true,
		"exited, unit stopped, maintenance, latest start failed": true,
		"exited, unit stopped":                                   true,
		"start failed, maintenance":                              false,
		"exited, maintenance":                                    false,
		"exited, maintenance, latest start failed, files lost":   false,
		"exited, maintenance, latest start failed, unit busy":    false,
		"exited, backoff, latest start failed":                   false,
	} {
		f := startFacts{record: &record{Name: "db/0", Files: &fingerprint{}}}
		for condition := range strings.SplitSeq(row, ", ") {
			startConditions[condition](&f)
		}
		_, postponed := mayStart(byReconcile, f)
		_, refusal := mayStart(byOperator, f)
		if got := health.RemedyOf(postponed).Action == health.StartService; got != want || got && refusal != nil {
			t.Errorf("%s: offered: %t; the restart gets %v", row, got, refusal)
		}
	}
}

// tableRows expands lines of the form "situation: variation; variation" to the situation and each of its variations.
func tableRows(lines string) (rows []string) {
	for line := range strings.SplitSeq(lines, "\n") {
		situation, variations, _ := strings.Cut(line, ": ")
		rows = append(rows, situation)
		for variation := range strings.SplitSeq(variations, "; ") {
			rows = append(rows, situation+", "+variation)
		}
	}
	return rows
}

func compareTable(t *testing.T, path, table string) {
	t.Helper()
	if os.Getenv("REWRITE") != "" {
		must.OK(t, os.WriteFile(path, []byte(table), 0o644))
	}
	want, err := os.ReadFile(path)
	must.OK(t, err)
	if diff := cmp.Diff(string(want), table); diff != "" {
		t.Errorf("%s (-want +got):\n%s", path, diff)
	}
}
