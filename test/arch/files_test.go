package arch

import (
	"bytes"
	"fmt"
	"go/ast"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const maxLines = 600

// TestFilesAreShort enforces maxLines. Split a longer file by responsibility.
func TestFilesAreShort(t *testing.T) {
	for _, f := range loadFiles(t) {
		if f.generated() {
			continue
		}
		if n := bytes.Count(f.text, []byte("\n")); n > maxLines {
			t.Errorf("%s has %d lines, the limit is %d", f.path, n, maxLines)
		}
	}
}

// TestPackageComments: each package says what it is for, in a comment that go doc shows.
func TestPackageComments(t *testing.T) {
	for _, p := range load(t) {
		if strings.HasPrefix(p.name(), "proto/") {
			continue
		}
		if len(p.GoFiles) == 0 {
			// A package with only test files needs a package comment too.
			if len(p.TestGoFiles)+len(p.XTestGoFiles) > 0 && !testPackageComment(t, p) {
				t.Errorf("%s has no package comment", p.name())
			}
			continue
		}
		// A command's comment begins with its name, or with "Command".
		if p.Doc == "" || (p.Name != "main" && !strings.HasPrefix(p.Doc, "Package "+p.Name+" ")) {
			t.Errorf("%s: the package comment should begin with \"Package %s\", is %q", p.name(), p.Name, p.Doc)
		}
	}
}

func testPackageComment(t *testing.T, p pkg) bool {
	for _, f := range loadFiles(t) {
		if path.Dir(f.path) == p.name() && f.tree.Doc != nil {
			return true
		}
	}
	return false
}

// TestNoSleepInTests: a test waits for a condition, not for time.
func TestNoSleepInTests(t *testing.T) {
	for _, f := range loadFiles(t) {
		if !f.test() {
			continue
		}
		ast.Inspect(f.tree, func(n ast.Node) bool {
			s, ok := n.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			x, ok := s.X.(*ast.Ident)
			if !ok {
				return true
			}
			switch x.Name + "." + s.Sel.Name {
			case "time.Sleep":
				t.Errorf("%s: time.Sleep in a test", f.position(n))
			case "t.Skip", "t.Skipf", "t.SkipNow":
				t.Errorf("%s: a test that is skipped tests nothing", f.position(n))
			}
			return true
		})
	}
}

// TestNoUnfinishedWork rejects comments that mark unfinished work.
func TestNoUnfinishedWork(t *testing.T) {
	pattern := regexp.MustCompile(`\b(` + "TO" + `DO|FIX` + `ME|X` + `XX)\b`)
	for _, f := range loadFiles(t) {
		if f.generated() {
			continue
		}
		for _, group := range f.tree.Comments {
			if m := pattern.FindString(group.Text()); m != "" {
				t.Errorf("%s: %s", f.position(group), m)
			}
		}
	}
}

// TestEveryInvariantHasATest: a test function is named after each of I1 to I11.
func TestEveryInvariantHasATest(t *testing.T) {
	tested := map[string]bool{}
	pattern := regexp.MustCompile(`I(1[01]|[1-9])(?:[^0-9]|$)`)
	for _, f := range loadFiles(t) {
		if !f.test() {
			continue
		}
		for _, d := range f.tree.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || !strings.HasPrefix(fn.Name.Name, "Test") {
				continue
			}
			for _, m := range pattern.FindAllStringSubmatch(fn.Name.Name, -1) {
				tested["I"+m[1]] = true
			}
		}
	}
	for i := 1; i <= 11; i++ {
		if name := fmt.Sprintf("I%d", i); !tested[name] {
			t.Errorf("no test is named after invariant %s", name)
		}
	}
}

// TestEveryReasonIsMapped checks that each error reason is in the schema and in internal/rpc/wire. Another test checks
// that it is documented.
func TestEveryReasonIsMapped(t *testing.T) {
	schema := read(t, "proto/naradplane/v1/error.proto")
	mapping := read(t, "internal/rpc/wire/errors.go")
	constants := reasonConstants(t)
	for _, r := range cluster.Reasons() {
		if !strings.Contains(schema, "ERROR_REASON_"+r.String()+" = ") {
			t.Errorf("%s is not in proto/naradplane/v1/error.proto", r)
		}
	}
	for _, name := range constants {
		if !strings.Contains(mapping, "cluster."+name+":") {
			t.Errorf("%s has no row in internal/rpc/wire", name)
		}
	}
	if len(constants) != len(cluster.Reasons()) {
		t.Errorf("internal/cluster declares %d reasons (%s), Reasons returns %d",
			len(constants), strings.Join(constants, ", "), len(cluster.Reasons()))
	}
}

// TestDocumentedMetricsExist checks that docs/reference.md lists no removed metric. A daemon test checks the reverse.
func TestDocumentedMetricsExist(t *testing.T) {
	made := map[string]bool{}
	name := regexp.MustCompile(`naradplane_\w+|naradnode_\w+`)
	for _, f := range loadFiles(t) {
		if !f.test() {
			for _, m := range name.FindAll(f.text, -1) {
				made[strings.TrimSuffix(string(m), "_total")] = true
			}
		}
	}
	documented := name.FindAllString(read(t, "docs/reference.md"), -1)
	if len(documented) < 30 {
		t.Errorf("docs/reference.md names %d metrics", len(documented))
	}
	for _, m := range documented {
		if !made[strings.TrimSuffix(m, "_total")] {
			t.Errorf("docs/reference.md has %s, which no daemon makes", m)
		}
	}
}

func reasonConstants(t *testing.T) []string {
	t.Helper()
	var out []string
	for _, f := range loadFiles(t) {
		if f.path != "internal/cluster/errors.go" {
			continue
		}
		ast.Inspect(f.tree, func(n ast.Node) bool {
			if v, ok := n.(*ast.ValueSpec); ok {
				for _, name := range v.Names {
					if strings.HasPrefix(name.Name, "Reason") {
						out = append(out, name.Name)
					}
				}
			}
			return true
		})
	}
	return out
}

// TestEveryPackageIsInTheArchitecture checks that the architecture describes each package, except tests, tools and
// generated code.
func TestEveryPackageIsInTheArchitecture(t *testing.T) {
	page := read(t, "docs/internals/architecture.md")
	beside := regexp.MustCompile(`^(proto|test|deploy|internal/tools)/|test$`)
	for _, p := range load(t) {
		if len(p.GoFiles) > 0 && !beside.MatchString(p.name()) && !strings.Contains(page, "`"+p.name()+"`") {
			t.Errorf("%s is not in docs/internals/architecture.md", p.name())
		}
	}
}

// TestDocumentedTestsExist: the tests that these pages name must exist.
func TestDocumentedTestsExist(t *testing.T) {
	names := map[string]bool{}
	for _, f := range loadFiles(t) {
		for _, d := range f.tree.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok {
				names[fn.Name.Name] = true
			}
		}
	}
	for doc, least := range map[string]int{
		"docs/internals/architecture.md": 10, "test/cases.md": 10, "test/README.md": 1,
	} {
		found := regexp.MustCompile("`(Test[A-Za-z0-9_]+)[`/]").FindAllStringSubmatch(read(t, doc), -1)
		if len(found) < least {
			t.Errorf("%s names %d tests, want at least %d", doc, len(found), least)
		}
		for _, m := range found {
			if !names[m[1]] {
				t.Errorf("%s names %s, which does not exist", doc, m[1])
			}
		}
	}
}

// TestCasesHaveTheirTests checks that each failure case in test/cases.md names a test or links to a script, and that
// the named subtests exist. TestDocumentedTestsExist checks the functions, and TestDocumentLinksResolve the scripts.
func TestCasesHaveTheirTests(t *testing.T) {
	page := read(t, "test/cases.md")
	rows := regexp.MustCompile(`(?m)^\| (.*)\|(.*)\|$`).FindAllStringSubmatch(page, -1)
	if len(rows) == 0 {
		t.Fatal("test/cases.md lists no cases")
	}
	namesTest := regexp.MustCompile("`Test\\w+[`/]|\\]\\([^)]*/testdata/")
	for _, row := range rows {
		if isHeader := row[2] == " Tests "; !isHeader && !namesTest.MatchString(row[2]) {
			t.Errorf("test/cases.md: no test for %q", row[1])
		}
	}
	suites := read(t, "consensus/consensustest/suite.go") + read(t, "transfer/store/storetest/storetest.go")
	for _, m := range regexp.MustCompile("`Test\\w+/(\\w+)`").FindAllStringSubmatch(page, -1) {
		if !strings.Contains(suites, `{"`+m[1]+`",`) {
			t.Errorf("test/cases.md names %s, which is in no conformance suite", m[0])
		}
	}
}

// TestDocumentLinksResolve checks that the file and the heading of each relative link exist.
func TestDocumentLinksResolve(t *testing.T) {
	var docs []string
	for _, pattern := range []string{"/*.md", "/docs/*.md", "/docs/*/*.md", "/test/*.md", "/test/bench/*.md"} {
		pages, err := filepath.Glob(root + pattern)
		if err != nil || len(pages) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		docs = append(docs, pages...)
	}
	link := regexp.MustCompile(`\]\(([^)#:]*)(?:#([^)]*))?\)`)
	for _, doc := range docs {
		text, err := os.ReadFile(doc)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range link.FindAllStringSubmatch(string(text), -1) {
			file := doc
			if m[1] != "" {
				file = filepath.Join(filepath.Dir(doc), m[1])
			}
			if _, err := os.Stat(file); err != nil || m[2] != "" && !hasHeading(t, file, m[2]) {
				t.Errorf("%s: the link to %s#%s leads nowhere", doc, m[1], m[2])
			}
		}
	}
}

// hasHeading reports whether a file has a heading with this GitHub anchor: lower case, no punctuation, and hyphens for
// spaces.
func hasHeading(t *testing.T, file, anchor string) bool {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	punctuation := regexp.MustCompile(`[^\pL\pN_ -]`)
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(string(text), -1) {
		if strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
