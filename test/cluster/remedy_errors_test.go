package cluster_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// fails runs a command line that must fail, and returns its output.
func (e *env) fails(line string) string {
	e.Helper()
	out, code := e.cli(strings.Fields(line)...)
	if code == 0 {
		e.Fatalf("%s succeeded: %s", line, out)
	}
	return out
}

func TestRemediesInErrors(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	e.pause()
	from, to := e.way("orders", 0)
	run := func(line string) string { t.Helper(); return e.does(strings.Fields(line)...) }
	succeedsAfterRemedy := func(line string) {
		t.Helper()
		e.follow(e.fails(line))
		run(line)
	}

	for line, listed := range map[string]string{
		"topic describe nothing":                                "orders",
		"cluster maintenance start nothing":                     from,
		"cluster controllers promote nothing":                   "ctl-1",
		"cluster partition discard orders/0 --yes --from " + to: "no quarantined copies",
	} {
		if out := e.follow(e.fails(line)); !strings.Contains(out, listed) {
			t.Errorf("the suggestion of %q does not show %q", line, listed)
		}
	}

	run("topic create events")
	e.follow(e.fails("topic create events --retention 1h"))
	e.wants(1, "and the requested configuration", "topic", "create", "events", "--retention", "1h")
	run("topic create copy --follow events")
	e.follow(e.fails("topic delete events"))
	e.wants(5, "events", "topic", "describe", "events")

	run("cluster maintenance start " + from)
	run("cluster decommission " + from)
	e.follow(e.says("to cancel:", "cluster", "decommission", from, "--wait", "--timeout", "1s"))
	if n := e.members()[from].GetNode(); n.GetDraining() || !n.GetMaintenance() {
		t.Errorf("the cancellation did not leave plain maintenance: %v", n)
	}

	move := "cluster move start orders/0 --to " + to
	neverEnds := harness.Arm{Point: faults.MoveBegun, Action: "error", Times: 1000}
	e.must(harness.ArmFault(e.ctx, e.cluster.Process(to), neverEnds))
	succeedsAfterRemedy(move)
	e.follow(e.says("cancel it:", strings.Fields(move+" --wait --timeout 1s")...))
	e.moved("orders", 0, from)
	run(move)
	e.follow(run("cluster partition pin orders/0"))
	e.moved("orders", 0, from)
	run("cluster partition unpin orders/0")

	// A lost state file cannot be rebuilt during a move.
	run(move)
	e.says("injected fault", "cluster", "moves")
	owner, files := e.filesOf("orders")
	e.must(owner.Stop(time.Minute))
	e.must(os.Remove(filepath.Join(filepath.Dir(files[0]), "state")))
	e.must(owner.Start())
	repair := strings.Fields("cluster partition repair orders/0 --accept-loss")
	e.follow(e.says("cannot be rebuilt during a move", repair...))
	e.says("repaired orders/0", repair...)
	e.wantValues(e.says("-0299", "topic", "peek", "orders"), numberedValues(0, 300))
}
