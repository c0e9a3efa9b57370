package planted

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// guardTests names the test of nodeagent/directory for each scenario whose bugs need no cluster: those in the rule that
// starts a service, and those in the rule for its files.
var guardTests = map[string]string{"start": "TestI1StartGuards", "files": "TestI9FileGuards"}

// TestStarts checks that each bug in a rule of the directory store fails the case of its guard test with its name.
func TestStarts(t *testing.T) {
	need.Slow(t)
	set, err := Load("../..")
	must(t, err)
	binary, err := set.BuildTests(t.TempDir(), "nodeagent/directory")
	must(t, err)
	for _, test := range guardTests {
		if out, err := exec.Command(binary, "-test.run=^"+test+"$").CombinedOutput(); err != nil {
			t.Fatalf("without a bug: %v\n%s", err, out)
		}
	}
	for _, bug := range set.Bugs {
		test := guardTests[bug.Scenario]
		if test == "" {
			continue
		}
		t.Run(bug.Name, func(t *testing.T) {
			fired := filepath.Join(t.TempDir(), "fired")
			cmd := exec.Command(binary, "-test.run=^"+test+"$/^"+bug.Name+"$")
			cmd.Env = append(os.Environ(), trigger.BugVariable+"="+bug.Name, trigger.FiredVariable+"="+fired)
			out, err := cmd.CombinedOutput()
			if _, notFired := os.Stat(fired); notFired != nil {
				t.Fatalf("the bug did not fire:\n%s", out)
			}
			_, finding, caught := bytes.Cut(out, []byte("guard broken: "))
			if err == nil || !caught {
				t.Fatalf("the bug was not caught: %v\n%s", err, out)
			}
			finding, _, _ = bytes.Cut(finding, []byte("\n"))
			t.Logf("%s", finding)
		})
	}
}
