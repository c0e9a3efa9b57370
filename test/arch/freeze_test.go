package arch

import (
	"go/ast"
	"go/parser"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"testing"
)

// freezeGates run their function argument only while a log is not frozen.
var freezeGates = []string{"Log.change", "Log.changeGroup", "Log.maintain"}

// manifestFields hold what a move's final manifest is made of.
var manifestFields = []string{"segs", "logStart", "hwm", "leo", "hidden", "groups"}

// changesOutsideTheGate lists the functions that may change a log without a gate, with the reason.
var changesOutsideTheGate = map[string]string{
	"Log.flush":           "enqueue refuses appends during a freeze, which waits for those that were accepted",
	"Log.Commit":          "a lost commit only delivers records again, and consumers need not stop for a move",
	"Log.Use":             "the group's next request resets its idle time on the new owner",
	"Log.TakeExpiredGaps": "the new owner only repeats the notice",
	"Log.cutFailedAppend": "the freeze calls it before the final manifest",
	"openLog":             "recovery runs before the log can be reached",
}

// TestEveryChangeOfALogRespectsTheFreeze follows each write to a log's state up the call graph. Every path must end in
// a gate's argument or in a listed function, and not in an entry point.
func TestEveryChangeOfALogRespectsTheFreeze(t *testing.T) {
	g := logCallGraph(t)
	for name := range changesOutsideTheGate {
		if len(g.ungated(name, nil)) == 0 {
			t.Errorf("%s no longer changes a log: remove it from the list", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(g.calls)) {
		if _, listed := changesOutsideTheGate[name]; listed || !g.exported[name] && g.referenced[name] {
			continue
		}
		if path := g.ungated(name, nil); len(path) > 0 {
			t.Errorf("%v changes a log that may be frozen, so a move would lose the change: use Log.change", path)
		}
	}
}

// callGraph describes a package's functions, without the code inside the arguments of freezeGates.
type callGraph struct {
	calls                        map[string][]string
	writes, exported, referenced map[string]bool
}

// ungated returns a chain of calls from a function to a write, or nil.
func (g callGraph) ungated(name string, path []string) []string {
	path = append(slices.Clone(path), name)
	if g.writes[name] {
		return path
	}
	for _, callee := range g.calls[name] {
		if _, listed := changesOutsideTheGate[callee]; listed || slices.Contains(path, callee) {
			continue
		}
		if found := g.ungated(callee, path); found != nil {
			return found
		}
	}
	return nil
}

func logCallGraph(t *testing.T) callGraph {
	c, all := newChecker(t), load(t)
	p := all[slices.IndexFunc(all, func(p pkg) bool { return p.name() == "nodeagent/partitionlog" })]
	var trees []*ast.File
	for _, name := range p.GoFiles {
		tree, err := parser.ParseFile(c.fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		trees = append(trees, tree)
	}
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}, Defs: map[*ast.Ident]types.Object{}}
	checked, err := (&types.Config{Importer: c.importer}).Check(p.ImportPath, c.fset, trees, info)
	if err != nil {
		t.Fatal(err)
	}
	state := map[types.Object]bool{}
	for _, name := range manifestFields {
		field, _, _ := types.LookupFieldOrMethod(checked.Scope().Lookup("logView").Type(), true, checked, name)
		if field == nil {
			t.Fatalf("logView has no field %s", name)
		}
		state[field] = true
	}
	g := callGraph{map[string][]string{}, map[string]bool{}, map[string]bool{}, map[string]bool{}}
	for _, obj := range info.Uses {
		g.referenced[functionName(obj, checked)] = true
	}
	for _, tree := range trees {
		for _, decl := range tree.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				g.add(f, info, checked, state)
			}
		}
	}
	return g
}

func (g callGraph) add(f *ast.FuncDecl, info *types.Info, in *types.Package, state map[types.Object]bool) {
	name := functionName(info.Defs[f.Name], in)
	g.calls[name], g.exported[name] = nil, f.Name.IsExported()
	write := func(target ast.Expr) {
		if element, ok := target.(*ast.IndexExpr); ok {
			target = element.X
		}
		if field, ok := target.(*ast.SelectorExpr); ok && state[info.Uses[field.Sel]] {
			g.writes[name] = true
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			for _, target := range n.Lhs {
				write(target)
			}
		case *ast.IncDecStmt:
			write(n.X)
		case *ast.CallExpr:
			if method, ok := n.Fun.(*ast.SelectorExpr); ok &&
				slices.Contains(freezeGates, functionName(info.Uses[method.Sel], in)) {
				return false
			}
			if slices.Contains([]string{"delete", "clear", "maps.DeleteFunc", "maps.Copy"}, types.ExprString(n.Fun)) {
				write(n.Args[0])
			}
		case *ast.Ident:
			if callee := functionName(info.Uses[n], in); callee != "" {
				g.calls[name] = append(g.calls[name], callee)
			}
		}
		return true
	})
}

// functionName returns "Type.method" or "function" for a function of a package, and "" for any other object.
func functionName(obj types.Object, in *types.Package) string {
	f, ok := obj.(*types.Func)
	if !ok || f.Pkg() != in {
		return ""
	}
	if f.Signature().Recv() == nil {
		return f.Name()
	}
	receiver := f.Signature().Recv().Type()
	if pointer, ok := receiver.(*types.Pointer); ok {
		receiver = pointer.Elem()
	}
	return types.TypeString(receiver, types.RelativeTo(in)) + "." + f.Name()
}
