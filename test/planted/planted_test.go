package planted

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestEveryBugApplies(t *testing.T) {
	set, err := Load("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, bug := range set.Bugs {
		if scenarios[bug.Scenario] == nil && guardTests[bug.Scenario] == "" && bug.Scenario != departureScenario {
			t.Errorf("bug %s has the unknown scenario %s", bug.Name, bug.Scenario)
		}
	}
}

// go test passes if its pattern selects nothing, so a renamed bug would silently leave the sample.
func TestTheSampleNamesExistingRuns(t *testing.T) {
	set, err := Load("../..")
	must(t, err)
	makefile, err := os.ReadFile("../../Makefile")
	must(t, err)
	sample := regexp.MustCompile(`(?m)^PLANTED_COPIES_SHORT = (.+)$`).FindSubmatch(makefile)
	if sample == nil {
		t.Fatal("the Makefile has no PLANTED_COPIES_SHORT")
	}
	for name := range strings.SplitSeq(string(sample[1]), "|") {
		scenario, control := strings.CutPrefix(name, "control-")
		isControl := control && scenarios[scenario] != nil
		if !isControl && !slices.ContainsFunc(set.Bugs, func(b Bug) bool { return b.Name == name }) {
			t.Errorf("PLANTED_COPIES_SHORT names %s, which is neither a bug nor a control run", name)
		}
	}
}

func TestAnOutdatedBugIsNamed(t *testing.T) {
	const bug = "package p\n//planted:bug lossy log blind\n//planted:wrap T.Copy\nfunc lossy(*T, int) error"
	for product, want := range map[string]string{
		"func (t *T) Move(n int) error":   "bug lossy no longer applies: p has no function T.Copy",
		"func (t *T) Copy(n int64) error": "bug lossy no longer applies: T.Copy is now func(*T, int64) (error)",
	} {
		root := t.TempDir()
		for path, text := range map[string]string{"p/p.go": "package p\n" + product, bugsDir + "/p/bug.go": bug} {
			must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, path)), 0o700))
			must(t, os.WriteFile(filepath.Join(root, path), []byte(text), 0o600))
		}
		if _, err := Load(root); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", product, err, want)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
