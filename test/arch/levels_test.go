package arch

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	featurePackage = "internal/feature"
	mixedVersions  = "docs/internals/mixed-versions.md"
)

// levelGate is a constant of internal/feature.
type levelGate struct {
	scale string // "Cluster" or "Agent"
	level int
}

// levelGates reads the constants of internal/feature, and checks that none is above the newest level of its scale.
func levelGates(t *testing.T) map[string]levelGate {
	t.Helper()
	gates := map[string]levelGate{}
	for _, f := range loadFiles(t) {
		if f.test() || path.Dir(f.path) != featurePackage && f.path != "fsm/level.go" {
			continue
		}
		ast.Inspect(f.tree, func(n ast.Node) bool {
			spec, ok := n.(*ast.ValueSpec)
			if !ok || f.path == "fsm/level.go" && spec.Names[0].Name != "NewestLevel" {
				return true
			}
			if spec.Type == nil || len(spec.Values) != 1 || !isNumber(spec.Values[0]) {
				t.Fatalf("%s: declare a level as one name, its scale and a number", f.position(spec))
			}
			level, _ := strconv.Atoi(spec.Values[0].(*ast.BasicLit).Value)
			gates[spec.Names[0].Name] = levelGate{finalName(spec.Type), level}
			return true
		})
	}
	newest := map[string]int{"Cluster": gates["NewestLevel"].level, "Agent": gates["NewestAgent"].level}
	delete(gates, "NewestLevel")
	delete(gates, "NewestAgent")
	for name, g := range gates {
		if g.level > newest[g.scale] {
			t.Errorf("%s is %d, but the newest level of its scale is %d", name, g.level, newest[g.scale])
		}
	}
	return gates
}

var (
	quotedWord    = regexp.MustCompile("`(\\w+)`")
	neededLevel   = regexp.MustCompile(`[Ll]evel (\d+)`)
	neededVersion = regexp.MustCompile(`\b0\.(\d+)\b`)
)

// numbersIn returns the numbers that a pattern captures.
func numbersIn(text string, pattern *regexp.Regexp) (out []int) {
	for _, m := range pattern.FindAllStringSubmatch(text, -1) {
		n, _ := strconv.Atoi(m[1])
		out = append(out, n)
	}
	return out
}

// compareGates returns the differences between the gates and the page on mixed versions. A row of the page's table
// names its gates in the last column, and a section "Before 0.N" in a line that starts with "Gates:".
func compareGates(page string, gates map[string]levelGate) (problems []string) {
	missing := maps.Clone(gates)
	// check compares the gates in a text with the levels stated for each scale, and returns the Cluster levels.
	check := func(text string, stated map[string][]int) (cluster []int) {
		for _, m := range quotedWord.FindAllStringSubmatch(text, -1) {
			g, ok := gates[m[1]]
			delete(missing, m[1])
			switch {
			case m[1] == "since":
			case !ok:
				problems = append(problems, fmt.Sprintf("%s is not a gate", m[1]))
			case !slices.Contains(stated[g.scale], g.level):
				problems = append(problems, fmt.Sprintf("%s is %d, not one of %v", m[1], g.level, stated[g.scale]))
			case g.scale == "Cluster":
				cluster = append(cluster, g.level)
			}
		}
		return cluster
	}
	var section []int
	for line := range strings.Lines(page) {
		switch cells := strings.Split(line, " | "); {
		case strings.HasPrefix(line, "#"):
			section = numbersIn(line, neededVersion)
		case strings.HasPrefix(line, "Gates:"):
			check(line, map[string][]int{"Agent": section})
		case strings.HasPrefix(line, "|") && len(cells) == 4:
			needs, named := cells[1], cells[3]
			levels, versions := numbersIn(needs, neededLevel), numbersIn(needs, neededVersion)
			stated := map[string][]int{"Cluster": levels, "Agent": versions}
			if len(levels) == 0 && strings.Contains(needs, "controllers") {
				stated["Cluster"] = versions
			}
			gated := check(named, stated)
			for _, level := range levels {
				if !slices.Contains(gated, level) && !strings.Contains(named, "`since`") {
					problems = append(problems, fmt.Sprintf("%s | names no gate of level %d", cells[0], level))
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		problems = append(problems, name+" is not described")
	}
	return problems
}

func TestMixedVersionsListsEveryGate(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, mixedVersions))
	if err != nil {
		t.Fatal(err)
	}
	for _, problem := range compareGates(string(page), levelGates(t)) {
		t.Errorf("%s differs from %s: %s", mixedVersions, featurePackage, problem)
	}
}

func TestGateComparisonCanFail(t *testing.T) {
	gates := map[string]levelGate{"A": {"Cluster", 4}, "B": {"Agent", 3}, "C": {"Agent", 6}}
	const page = "| x | Level 4, and 0.3 on the agent | y | `A`, `B` |\n### Before 0.6\nGates: `C`.\n"
	if problems := compareGates(page, gates); len(problems) > 0 {
		t.Fatal(problems)
	}
	for _, edit := range [][2]string{
		{"Level 4", "Level 5"}, {"0.3", "0.4"}, {"0.6", "0.5"}, {"Level 4, and 0.3", "Level 3, and 0.4"},
		{", `B`", ""}, {"`C`", "`C`, `D`"}, {"###", "| z | Level 7 | y | |\n###"},
	} {
		if len(compareGates(strings.Replace(page, edit[0], edit[1], 1), gates)) == 0 {
			t.Errorf("replacing %q with %q went unnoticed", edit[0], edit[1])
		}
	}
}

// TestConsoleRepeatsItsGate checks the one level that the web console repeats, because it cannot import Go.
func TestConsoleRepeatsItsGate(t *testing.T) {
	const file = program + "console/web/src/actions.tsx"
	text, err := os.ReadFile(filepath.Join(root, file))
	if err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf("const cutoverLevel = %d;", levelGates(t)["ManualCutover"].level)
	if !strings.Contains(string(text), want) {
		t.Errorf("%s lacks %q", file, want)
	}
}

// gateChecks are the functions that take a gate. Go would convert a number to the gate's type without complaint.
var gateChecks = []string{"has", "Has", "stateHas", "AgentHas", "levelFor", "checkLevel"}

// finalName returns the last identifier of a name, a field or a call.
func finalName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	case *ast.CallExpr:
		return finalName(e.Fun)
	}
	return ""
}

// isNumber reports whether e is a literal that could be a level. Zero is never a gate.
func isNumber(e ast.Expr) bool {
	lit, ok := e.(*ast.BasicLit)
	return ok && lit.Kind == token.INT && lit.Value != "0"
}

func namesLevel(e ast.Expr) bool {
	name := finalName(e)
	return name == "level" || strings.HasSuffix(name, "Level")
}

// isBareLevel reports whether n compares a level with a number, declares a level as a number, or checks for a number.
func isBareLevel(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.BinaryExpr:
		comparison := n.Op.Precedence() == token.EQL.Precedence()
		return comparison && (namesLevel(n.X) && isNumber(n.Y) || isNumber(n.X) && namesLevel(n.Y))
	case *ast.ValueSpec:
		for i, value := range n.Values {
			name := n.Names[i]
			if namesLevel(name) && isNumber(value) && name.Name != "FirstLevel" && name.Name != "NewestLevel" {
				return true
			}
		}
	case *ast.CallExpr:
		return slices.Contains(gateChecks, finalName(n)) && slices.ContainsFunc(n.Args, isNumber)
	}
	return false
}

func TestLevelsHaveNames(t *testing.T) {
	for _, f := range loadFiles(t) {
		if f.test() || f.generated() || strings.HasPrefix(f.path, "test/") {
			continue
		}
		ast.Inspect(f.tree, func(n ast.Node) bool {
			if isBareLevel(n) {
				t.Errorf("%s: name this level's behavior in %s", f.position(n), featurePackage)
			}
			return true
		})
	}
}

func TestBareLevelCheckCanFail(t *testing.T) {
	for _, code := range []string{
		"_ = st.level >= 4", "_ = 4 > s.Level()", "_ = s.Report.GetLevel() < 3", "const unitLevel = 7", "st.has(4)",
	} {
		tree, err := parser.ParseExpr("func() {" + code + "}")
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(slices.Collect(ast.Preorder(tree)), isBareLevel) {
			t.Errorf("%s went unnoticed", code)
		}
	}
}
