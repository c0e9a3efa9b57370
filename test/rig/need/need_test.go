package need

import (
	"flag"
	"testing"
)

// recorder notes how a test would have ended.
type recorder struct {
	testing.TB
	result string
}

func (r *recorder) Fatalf(string, ...any) { r.result = "failed" }
func (r *recorder) Skipf(string, ...any)  { r.result = "skipped" }
func (r *recorder) Skip(...any)           { r.result = "skipped" }

func TestOnlyTheFullSuiteFailsOnAMissingRequirement(t *testing.T) {
	selected := flag.Lookup("test.run").Value
	defer func(was string) { _ = selected.Set(was) }(selected.String())
	missing := func(t testing.TB) { Programs(t, "go", "no-such-program") }
	for _, c := range []struct {
		name, fullSuite, run string
		require              func(testing.TB)
		want                 string
	}{
		{"installed program", "1", "", func(t testing.TB) { Programs(t, "go") }, "ran"},
		{"missing program", "", "", missing, "skipped"},
		{"missing program in the full suite", "1", "", missing, "failed"},
		{"slow", "", "", Slow, "skipped"},
		{"slow and selected", "", "TestX", Slow, "ran"},
		{"slow in the full suite", "1", "", Slow, "ran"},
	} {
		t.Setenv(FullSuiteVariable, c.fullSuite)
		if err := selected.Set(c.run); err != nil {
			t.Fatal(err)
		}
		r := &recorder{TB: t, result: "ran"}
		if c.require(r); r.result != c.want {
			t.Errorf("%s: the test %s, want %s", c.name, r.result, c.want)
		}
	}
}
