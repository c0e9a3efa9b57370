package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// printsForOperators matches the files whose output reaches a terminal.
	printsForOperators = regexp.MustCompile(`^cmd/naradctl-plane/internal/(cli|setup|router)/`)
	unescapedPrint     = regexp.MustCompile(`^(fmt\.(Fp|P)rint|cmd\.Print)`)
	// flattens matches the functions that turn their arguments into a string.
	flattens = regexp.MustCompile(`^(fmt|cluster)\.`)
	// formatIndex has the position of the one argument that each function does not escape.
	formatIndex = map[string]int{"cmdline.Sprintf": 0, "cmdline.Errorf": 0, "cmdline.Fprintf": 1, "cmdline.Join": 1}
)

// rawPrinters lists the functions that may print with package fmt.
var rawPrinters = []string{
	"cli.Execute", "cli.show", // they have escaped the text, and then adapt it or need the write's error
	"cli.printRecord", // records are data
	"setup.stream",    // it writes a script to ssh
}

// TestTextStaysText checks that output is escaped, and that no offer or line break of our own is escaped with it.
func TestTextStaysText(t *testing.T) {
	for _, f := range loadFiles(t) {
		if !f.test() && !f.generated() && !strings.HasPrefix(f.path, "test/") {
			for _, problem := range checkText(f) {
				t.Error(problem)
			}
		}
	}
}

func checkText(f goFile) (problems []string) {
	for _, decl := range f.tree.Decls {
		function, ok := decl.(*ast.FuncDecl)
		raw := ok && slices.Contains(rawPrinters, f.tree.Name.Name+"."+function.Name.Name)
		ast.Inspect(decl, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok {
				if problem := checkTextCall(call, !raw && printsForOperators.MatchString(f.path)); problem != "" {
					problems = append(problems, f.position(call)+": "+problem)
				}
			}
			return true
		})
	}
	return problems
}

func checkTextCall(call *ast.CallExpr, prints bool) string {
	name := types.ExprString(call.Fun)
	if prints && unescapedPrint.MatchString(name) {
		return "print with cmdline.Fprintf or cmdline.Fprintln"
	}
	// A function that passes on its own format and arguments is checked by vet.
	if i, ok := formatIndex[name]; ok && !call.Ellipsis.IsValid() && !isLiteralText(call.Args[i]) {
		return "a format or separator is not escaped, so it must be a literal"
	}
	for _, arg := range call.Args {
		switch {
		case flattens.MatchString(name) && strings.HasPrefix(types.ExprString(arg), "cmdline.Offer("):
			return "the offer would become text: use cmdline.Errorf or cmdline.Sprintf"
		case (name == "cmdline.Fprintln" || prints && name == "fmt.Errorf") && strings.Contains(joinedText(arg), "\n"):
			return "the line break would be escaped: use cmdline.Fprintf or cmdline.Errorf"
		}
	}
	return ""
}

func isLiteralText(e ast.Expr) bool {
	if sum, ok := e.(*ast.BinaryExpr); ok {
		return isLiteralText(sum.X) && isLiteralText(sum.Y)
	}
	_, ok := e.(*ast.BasicLit)
	return ok
}

func TestTextCheckCanFail(t *testing.T) {
	for source, safe := range map[string]bool{
		`fmt.Fprintln(w, note)`:                             false,
		`cmdline.Fprintf(w, "note: "+note)`:                 false,
		`cmdline.Fprintln(w, "a\n"+b)`:                      false,
		`fmt.Errorf("a:%s", cmdline.Offer("", c))`:          false,
		`cmdline.Errorf("a\n"+"b%s", cmdline.Offer("", c))`: true,
	} {
		e, err := parser.ParseExprFrom(token.NewFileSet(), "", source, 0)
		if err != nil {
			t.Fatal(err)
		}
		if problem := checkTextCall(e.(*ast.CallExpr), true); (problem == "") != safe {
			t.Errorf("%s: %q", source, problem)
		}
	}
}
