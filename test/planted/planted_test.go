package planted

import (
	"os"
	"path/filepath"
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
	for name := range scenarios {
		if !slices.ContainsFunc(set.Bugs, func(b Bug) bool { return b.Scenario == name }) {
			t.Errorf("scenario %s has no bug, so its control never runs", name)
		}
	}
}

func TestEveryBugIsInOneSlice(t *testing.T) {
	const size = 3
	var bugs []int
	for len(bugs) < 10 {
		bugs = append(bugs, len(bugs))
		_, _, count := Slice(bugs, size, 0)
		var all []int
		for selector := range uint(count) {
			slice, number, _ := Slice(bugs, size, 1000+selector)
			if again, _, _ := Slice(bugs, size, uint(number)); len(slice) > size || !slices.Equal(slice, again) {
				t.Errorf("slice %d of %d bugs is %v, and %v when repeated", number, len(bugs), slice, again)
			}
			all = append(all, slice...)
		}
		if slices.Sort(all); !slices.Equal(all, bugs) {
			t.Errorf("the slices of %v hold %v", bugs, all)
		}
	}
}

func TestAPatchBecomesAVariant(t *testing.T) {
	const product = "package p\nconst limit = 1\nfunc (t *T) Sum(n ...int) int {\n\treturn n[0]\n}\n"
	root := t.TempDir()
	path := filepath.Join(root, "p.go")
	must(t, os.WriteFile(path, []byte(product), 0o600))
	load := func(hunk string) (*Set, error) {
		return LoadPatches(root, map[string]string{"lossy": "--- a/p.go\n+++ b/p.go\n@@ -1 +1 @@\n" + hunk})
	}
	set, err := load("-\treturn n[0]\n+\treturn 0\n")
	must(t, err)
	for _, want := range []string{
		"func (t *T) realSum(n ...int) int {\n\treturn n[0]\n}",
		"func (t *T) planted1_Sum(n ...int) int {\n\treturn 0\n}",
		`if plantedtrigger.On("lossy") { return (*T).planted1_Sum(p0, p1...) }` + "\nreturn (*T).realSum(p0, p1...)",
	} {
		if !strings.Contains(set.overlay[path], want) {
			t.Errorf("the overlay lacks %q:\n%s", want, set.overlay[path])
		}
	}
	for hunk, want := range map[string]string{
		"-const limit = 1\n+const limit = 2\n": "more than the bodies of functions",
		"-\treturn n[1]\n+\treturn 0\n":        "does not apply",
		" \treturn n[0]\n":                     "changes no function",
	} {
		if _, err := load(hunk); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", hunk, err, want)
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
