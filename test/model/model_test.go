package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

const page = "../../docs/internals/move-protocol.md"

// TestPageHasEveryMutation keeps the table of docs/internals/move-protocol.md equal to cases.txt.
func TestPageHasEveryMutation(t *testing.T) {
	all, err := parse(cases)
	if err != nil {
		t.Fatal(err)
	}
	want := "| Rule removed | Invariant broken | Mutation |\n|---|---|---|\n"
	for _, c := range all {
		if c.Kind == kindMutation {
			want += fmt.Sprintf("| %s | %s | `%s` |\n", c.What, c.Invariant, c.Name)
		}
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(text), "\n"+want+"\n") {
		t.Fatalf("%s does not have this table:\n%s", page, want)
	}
}

// TestModelUsesEveryFlag checks that the model uses every flag in cases.txt. An unknown flag would remove no rule.
func TestModelUsesEveryFlag(t *testing.T) {
	all, err := parse(cases)
	if err != nil {
		t.Fatal(err)
	}
	var source []byte
	files, _ := model.ReadDir(".")
	for _, file := range files {
		text, _ := model.ReadFile(file.Name())
		source = append(source, text...)
	}
	seen := map[string]bool{}
	for _, c := range all {
		if seen[c.Name] {
			t.Errorf("two cases are called %s", c.Name)
		}
		seen[c.Name] = true
		for _, f := range c.Flags {
			flag, _, _ := strings.Cut(strings.TrimPrefix(f, "-D"), "=")
			if !strings.Contains(string(source), flag) {
				t.Errorf("%s: the model has no %s", c.Name, flag)
			}
		}
	}
}

func TestJudge(t *testing.T) {
	for name, c := range map[string]struct {
		out, invariant string
		failed         bool
	}{
		"complete": {out: "State-vector 200 byte, depth reached 96, errors: 0\n   360124 states, stored\n"},
		"broken": {out: "pan:1: assertion violated ((owner==n)||(0==1)) (at depth 38)\n" +
			"depth reached 38, errors: 1\n 58447 states, stored\n", invariant: "I1"},
		"case": {out: "pan:1: assertion violated (((forced||x)||(0==21)) (at depth 38)\n" +
			"depth reached 38, errors: 1\n", invariant: "retention"},
		"liveness":   {out: "pan:1: acceptance cycle (at depth 99)\nerrors: 1\n", invariant: "liveness"},
		"nameless":   {out: "pan:1: assertion violated (x) (at depth 38)\nerrors: 1\n", failed: true},
		"incomplete": {out: "Warning: Search not completed\nerrors: 0\n", failed: true},
		"deep":       {out: "error: max search depth too small\nerrors: 0\n", failed: true},
		"nothing":    {out: "", failed: true},
	} {
		r := judge(c.out, nil)
		if r.Invariant != c.invariant || (r.Err != nil) != c.failed {
			t.Errorf("%s: %+v", name, r)
		}
	}
}
