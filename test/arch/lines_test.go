package arch

import (
	"go/ast"
	"go/token"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	maxColumns = 120
	tabColumns = 4
)

// TestLinesAreShort exempts lines with a raw string, such as help texts and struct tags, which cannot be wrapped.
func TestLinesAreShort(t *testing.T) {
	for _, f := range loadFiles(t) {
		if f.generated() {
			continue
		}
		raw := rawStringLines(f)
		for i, line := range strings.Split(string(f.text), "\n") {
			columns := utf8.RuneCountInString(line) + (tabColumns-1)*strings.Count(line, "\t")
			if columns > maxColumns && !raw[i+1] {
				t.Errorf("%s:%d has %d columns, the limit is %d", f.path, i+1, columns, maxColumns)
			}
		}
	}
}

func rawStringLines(f goFile) map[int]bool {
	lines := map[int]bool{}
	ast.Inspect(f.tree, func(n ast.Node) bool {
		if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING && lit.Value[0] == '`' {
			for line := f.fset.Position(lit.Pos()).Line; line <= f.fset.Position(lit.End()).Line; line++ {
				lines[line] = true
			}
		}
		return true
	})
	return lines
}

// TestCommentsNameExistingTests keeps a rename from leaving a comment behind. A prefix of a name is enough.
func TestCommentsNameExistingTests(t *testing.T) {
	testName := regexp.MustCompile(`\bTest[A-Z]\w+`)
	var code strings.Builder
	for _, f := range loadFiles(t) {
		ast.Inspect(f.tree, func(n ast.Node) bool {
			if id, ok := n.(*ast.Ident); ok && strings.HasPrefix(id.Name, "Test") {
				code.WriteString(" " + id.Name)
			}
			return true
		})
	}
	for _, f := range loadFiles(t) {
		for _, comment := range f.tree.Comments {
			for _, name := range testName.FindAllString(comment.Text(), -1) {
				if !strings.Contains(code.String(), " "+name) {
					t.Errorf("%s: a comment names %s, which does not exist", f.fset.Position(comment.Pos()), name)
				}
			}
		}
	}
}
