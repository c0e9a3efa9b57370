package arch

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/suggested"
)

var (
	// disruptive matches the words of commands that move or delete data, or that stop a service.
	disruptive = regexp.MustCompile(`(^|[\s'])(rm|rmdir|mv|dd|truncate|shred|kill|stop|umount|pg_dropcluster|` +
		`pg_upgradecluster|decommission|evacuate|forget|discard|salvage|replace|restore|delete|remove|promote|` +
		`rebalance|cutover|move start|move retry|--now|--force|--fresh|--accept-loss|--remove)($|[\s'])`)
	// inlineOffer matches a command that follows "run:" within a message.
	inlineOffer = regexp.MustCompile(`(?:^|[^y] |\()run: ([^\n;]*)`)
	runLine     = regexp.MustCompile(`(?m)^\s*run: `)
	// formatVerb matches a verb of a format, with the "run: " before it if there is one.
	formatVerb  = regexp.MustCompile(`((?:^|[^y] |\()run: )?%[-+#.\d]*[a-zA-Z]`)
	ownCommands = suggested.Load("../..")
)

// offerCheck finds the commands that one package offers as safe to run.
type offerCheck struct {
	fset      *token.FileSet
	functions map[string][]*ast.FuncDecl
	checked   int
	problems  []string
}

func checkOffers(fset *token.FileSet, files []*ast.File) *offerCheck {
	c := &offerCheck{fset: fset, functions: map[string][]*ast.FuncDecl{}}
	for _, file := range files {
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				c.functions[f.Name.Name] = append(c.functions[f.Name.Name], f)
			}
		}
	}
	for _, file := range files {
		for _, decl := range file.Decls {
			ast.Inspect(decl, func(n ast.Node) bool { return c.visit(n, decl) })
		}
	}
	return c
}

func (c *offerCheck) visit(n ast.Node, scope ast.Node) bool {
	switch n := n.(type) {
	case *ast.BasicLit, *ast.BinaryExpr:
		text := joinedText(n.(ast.Expr))
		if runLine.MatchString(text) {
			c.report(n, "print a run: line only with cmdline.Offer")
		}
		for _, match := range inlineOffer.FindAllStringSubmatch(text, -1) {
			c.requireSafe(n, match[1])
			if _, isSum := n.(*ast.BinaryExpr); isSum {
				c.requireSafe(n, commandsIn(n))
			}
		}
	case *ast.CallExpr:
		for i, format := range n.Args {
			for k, verb := range formatVerb.FindAllStringSubmatch(joinedText(format), -1) {
				if verb[1] != "" && i+1+k < len(n.Args) {
					c.requireSafe(n, commandsIn(n.Args[i+1+k]))
				}
			}
		}
		if lastName(n.Fun) == "Offer" && joinedText(n.Args[0]) == "" {
			for _, command := range n.Args[1:] {
				c.requireSafe(n, c.words(command, scope, map[ast.Node]bool{}))
			}
		}
	case *ast.CompositeLit:
		fields := map[string]ast.Expr{}
		for _, e := range n.Elts {
			if pair, ok := e.(*ast.KeyValueExpr); ok {
				fields[lastName(pair.Key)] = pair.Value
			}
		}
		if fields["Reason"] != nil && fields["Command"] != nil && fields["Effect"] == nil { // a host's step
			c.requireSafe(n, c.words(fields["Command"], scope, map[ast.Node]bool{}))
		}
	}
	return true
}

func (c *offerCheck) requireSafe(n ast.Node, command string) {
	c.checked++
	if match := disruptive.FindStringSubmatch(command); match != nil {
		c.report(n, fmt.Sprintf("a command with %q must be a choice with an effect", match[2]))
	}
}

func (c *offerCheck) report(n ast.Node, problem string) {
	c.problems = append(c.problems, fmt.Sprintf("%s: %s", c.fset.Position(n.Pos()), problem))
}

// words returns the string literals that an expression is built from. It follows the variables of its scope, and the
// functions of the package.
func (c *offerCheck) words(root, scope ast.Node, seen map[ast.Node]bool) (text string) {
	if seen[root] {
		return ""
	}
	seen[root] = true
	text = commandsIn(root)
	ast.Inspect(root, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BasicLit:
			text += " " + joinedText(n)
		case *ast.CallExpr:
			for _, f := range c.functions[lastName(n.Fun)] {
				text += c.words(f, f, seen)
			}
		case *ast.Ident:
			ast.Inspect(scope, func(other ast.Node) bool {
				if a, ok := other.(*ast.AssignStmt); ok && lastName(a.Lhs[0]) == n.Name {
					text += c.words(a.Rhs[0], scope, seen)
				}
				return true
			})
		}
		return true
	})
	return text
}

// commandsIn returns the product's own commands that a node builds.
func commandsIn(root ast.Node) (text string) {
	ast.Inspect(root, func(n ast.Node) bool {
		line := ownCommands.Text(n)
		text += strings.TrimRight(" "+line, " ")
		return line == ""
	})
	return text
}

func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}

// joinedText returns the text of a concatenation, with %s for each part that is not a literal.
func joinedText(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		return joinedText(e.X) + joinedText(e.Y)
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value) // a number yields no text
		return text
	}
	return "%s"
}

// TestRunLinesAreSafe checks every command that the product prints after "run:".
func TestRunLinesAreSafe(t *testing.T) {
	checked := 0
	for _, p := range load(t) {
		if strings.HasPrefix(p.name(), "test/") || strings.HasPrefix(p.name(), "proto/") {
			continue
		}
		paths, _ := filepath.Glob(filepath.Join("../..", p.name(), "*.go")) // the pattern is valid
		fset := token.NewFileSet()
		var files []*ast.File
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		c := checkOffers(fset, files)
		checked += c.checked
		for _, problem := range c.problems {
			t.Error(problem)
		}
	}
	if checked < 10 {
		t.Errorf("only %d commands were found", checked)
	}
}

func TestRunLineCheckCanFail(t *testing.T) {
	for body, safe := range map[string]bool{
		`print("\n  run: " + command)`:                                              false,
		`print("to fix it, run: " + "naradctl-plane cluster decommission " + node)`: false,
		`print(cmdline.Offer("", drop()))`:                                          false,
		`printf("%s: to fix it, run: %s", node, cmdline.Decommission.With(node))`:   false,
		`print(cmdline.Offer("", cmdline.MoveCancel.With(name).AcceptingLoss()))`:   false,
		`line := drop(); print(Step{Reason: "in the way", Command: line})`:          false,
		`print(Step{Reason: "in the way", Command: drop(), Effect: "deletes it"})`:  true,
		`print(cmdline.Offer("deletes it", drop()), "dry run: would delete it")`:    true,
		`print(cmdline.Offer("", Root("systemctl", "enable", unit)))`:               true,
	} {
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, "", `package p; func drop() string { return Root("rm", "-r", dir) }
			func f() {`+body+`}`, 0)
		if err != nil {
			t.Fatal(err)
		}
		if problems := checkOffers(fset, []*ast.File{file}).problems; (len(problems) == 0) != safe {
			t.Errorf("%s: %v", body, problems)
		}
	}
}
