package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

var verdictLine = regexp.MustCompile(`(?m)^verdict: (PASS|FAIL) acknowledged=(\d+) delivered=(\d+) lost=(\d+) duplicates=\d+ moves=\d+ ` +
	`freeze_p50_ms=[\d.]+ freeze_p99_ms=[\d.]+ produce_p99_ms=[\d.]+ produce_max_ms=[\d.]+ consume_gap_max_ms=[\d.]+\n\z`)

func TestTimeoutIsNotALoss(t *testing.T) {
	d := &records{ledger: harness.NewLedger()}
	d.ledger.Acknowledged(d.ledger.Open(topicOrders), 0, 3, 0)
	err := d.perform(t.Context(), 0, []stage{{"load", func(ctx context.Context) { must.Do(ctx.Err()) }}})
	if err == nil || !strings.Contains(err.Error(), "load: timed out") {
		t.Errorf("the stage ended with %v, want a timeout", err)
	}
	results := d.judge(t.Context())
	if !strings.Contains(results, "acknowledged=3 delivered=0 lost=0") || len(d.failures) != 1 {
		t.Errorf("%s with the failures %q, want one failure and no loss", results, d.failures)
	}
}

// TestVerdict checks that the demo passes normally, and fails if a record is dropped or a kill is skipped. The exit
// code must agree, and the directory must be removed. The cases run in turn, because each loads the machine fully.
func TestVerdict(t *testing.T) {
	need.Slow(t)
	bin := t.TempDir()
	release, err := harness.Build(bin, "")
	if err != nil {
		t.Fatal(err)
	}
	faults, err := harness.Build(bin, "faults")
	if err != nil {
		t.Fatal(err)
	}
	demo := filepath.Join(bin, "demo")
	if text, err := exec.Command("go", "build", "-o", demo, ".").CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, text)
	}
	for _, c := range []struct {
		sabotage, want, says string
	}{
		{"", "PASS", ""},
		{sabotageDropRecord, "FAIL", "failed: 1 acknowledged records are lost: returns: "},
		{sabotageSkipKill, "FAIL", "failed: the kill of agent-2 did not hit handoff.frozen"},
	} {
		t.Run("sabotage="+c.sabotage, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "demo")
			cmd := exec.Command(demo, "--release", release, "--faults", faults, "--dir", dir, "--load-mib", "32",
				"--min-records", "10000", "--sabotage", c.sabotage)
			if c.want == "PASS" {
				cmd.Args = append(cmd.Args, "--secured") // the other cases cover plain HTTP
			}
			out, err := cmd.CombinedOutput()
			m := verdictLine.FindStringSubmatch(string(out))
			if m == nil {
				t.Fatalf("no verdict as the last line (%v):\n%s", err, out)
			}
			if m[1] != c.want || (err == nil) != (c.want == "PASS") || !strings.Contains(string(out), c.says) {
				t.Errorf("verdict %s, error %v; want %s saying %q:\n%s", m[1], err, c.want, c.says, out)
			}
			if n := strings.Count(string(out), "failed: "); c.want == "FAIL" && n != 1 {
				t.Errorf("%d reasons, want the one that was made:\n%s", n, out)
			}
			if _, err := os.Stat(dir); !os.IsNotExist(err) {
				t.Errorf("the directory is left: %v", err)
			}
		})
	}
}
