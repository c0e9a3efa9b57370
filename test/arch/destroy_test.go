package arch

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	pebbleVFS = "github.com/cockroachdb/pebble/v2/vfs"
	xUnix     = "golang.org/x/sys/unix"
)

var destructiveSyscalls = []string{
	"Unlink", "Unlinkat", "Rmdir", "Truncate", "Ftruncate", "Creat", "Fallocate", "O_TRUNC",
	"SYS_UNLINK", "SYS_UNLINKAT", "SYS_RMDIR", "SYS_TRUNCATE", "SYS_FTRUNCATE", "SYS_FALLOCATE",
}

// destructive lists by package the functions, methods and constants that delete or truncate.
var destructive = map[string][]string{
	"os":        {"Remove", "RemoveAll", "Truncate", "Create", "WriteFile", "O_TRUNC"},
	"io/ioutil": {"WriteFile"},
	"syscall":   destructiveSyscalls,
	xUnix:       destructiveSyscalls,
	pebbleVFS:   {"Remove", "RemoveAll", "Create", "ReuseForWrite", "Copy", "CopyAcrossFS", "LimitedCopy"},
}

// destructivePrograms must not be named in a call of os/exec.
var destructivePrograms = []string{"rm", "rmdir", "unlink", "truncate", "shred"}

// copyDeleters may call a store's Delete, DropStaging and Restage: the stores, and their conformance suite.
var copyDeleters = []string{
	"nodeagent/stores", "nodeagent/partitionlog", "nodeagent/directory", "transfer/store/storetest",
}

// TestI9OnlyTheGateDestroys checks that the agent and the drivers delete and truncate only through internal/destroy.
// It resolves names with the type checker, so an import alias, a method value or a local interface hides nothing.
func TestI9OnlyTheGateDestroys(t *testing.T) {
	c := newChecker(t)
	checked := 0
	for _, p := range load(t) {
		if !isGated(p.name()) {
			continue
		}
		checked++
		var paths []string
		for _, name := range p.GoFiles {
			paths = append(paths, filepath.Join(p.Dir, name))
		}
		for _, use := range c.bypasses(t, p.name(), paths...) {
			t.Errorf("%s bypasses internal/destroy", use)
		}
	}
	if checked < 10 {
		t.Fatalf("only %d packages were checked", checked)
	}

	// The sample marks each line that must be found.
	const sample = "testdata/destroy.go.txt"
	text, err := os.ReadFile(sample)
	if err != nil {
		t.Fatal(err)
	}
	found := strings.Join(c.bypasses(t, "nodeagent/sample", sample), "\n")
	for i, line := range strings.Split(string(text), "\n") {
		got := strings.Contains(found, fmt.Sprintf("%s:%d:", sample, i+1))
		if want := strings.HasSuffix(line, "// bypass"); got != want {
			t.Errorf("found is %t for %s", got, line)
		}
	}
}

// checker type-checks packages against the compiler's export data.
type checker struct {
	fset     *token.FileSet
	importer types.Importer
}

func newChecker(t *testing.T) checker {
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}"}
	for _, dir := range gated {
		args = append(args, "./"+dir+"/...")
	}
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = root, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	exports := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[path] = file
	}
	fset := token.NewFileSet()
	return checker{fset, importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exports[path])
	})}
}

// bypasses returns the destructive uses in a package's files.
func (c checker) bypasses(t *testing.T, name string, paths ...string) []string {
	t.Helper()
	var trees []*ast.File
	for _, path := range paths {
		tree, err := parser.ParseFile(c.fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		trees = append(trees, tree)
	}
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}, Types: map[ast.Expr]types.TypeAndValue{}}
	if _, err := (&types.Config{Importer: c.importer}).Check(module+"/"+name, c.fset, trees, info); err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	for id, obj := range info.Uses {
		if destroys(obj) || deletesCopy(obj) && !slices.Contains(copyDeleters, name) {
			found[fmt.Sprintf("%s: %s", c.fset.Position(id.Pos()), obj.Name())] = true
		}
	}
	for expr := range info.Types {
		if call, ok := expr.(*ast.CallExpr); ok && runsDestructiveProgram(info, call) {
			found[fmt.Sprintf("%s: a program", c.fset.Position(call.Pos()))] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

func destroys(obj types.Object) bool {
	if obj.Pkg() != nil && slices.Contains(destructive[obj.Pkg().Path()], obj.Name()) {
		return true
	}
	// An interface declared anywhere can stand for a file or a file system.
	f, ok := obj.(*types.Func)
	if !ok || f.Signature().Recv() == nil || !types.IsInterface(f.Signature().Recv().Type()) {
		return false
	}
	switch f.Name() + parameters(f) {
	case "Truncate(int64)", "RemoveAll(string)":
		return true
	case "Remove(string)":
		return f.Pkg().Path() != module+"/transfer/store" // a Staging removes its files through the gate
	}
	return false
}

func deletesCopy(obj types.Object) bool {
	f, ok := obj.(*types.Func)
	return ok && (f.Name() == "DropStaging" || f.Name() == "Restage" ||
		f.Name() == "Delete" && strings.Contains(parameters(f), "store.Place"))
}

func parameters(f *types.Func) string {
	var list []string
	for v := range f.Signature().Params().Variables() {
		list = append(list, v.Type().String())
	}
	return "(" + strings.Join(list, ", ") + ")"
}

func runsDestructiveProgram(info *types.Info, call *ast.CallExpr) bool {
	selector, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || info.Uses[selector.Sel].Pkg() == nil || info.Uses[selector.Sel].Pkg().Path() != "os/exec" {
		return false
	}
	return slices.ContainsFunc(call.Args, func(arg ast.Expr) bool {
		value := info.Types[arg].Value
		if value == nil || value.Kind() != constant.String {
			return false
		}
		program, _, _ := strings.Cut(constant.StringVal(value), " ")
		return slices.Contains(destructivePrograms, filepath.Base(program))
	})
}

// factGatherers may make the input of copies.Judge: the one function, and the released pure functions that only answer.
var factGatherers = []string{"transfer/reclaim_facts.go", "nodeagent/compat_copies.go"}

// TestI9OneFunctionGathersTheFacts checks that no caller can judge a copy by facts of its own choice.
func TestI9OneFunctionGathersTheFacts(t *testing.T) {
	found := map[string]bool{}
	for _, f := range loadFiles(t) {
		if f.test() || !isGated(filepath.Dir(f.path)) {
			continue
		}
		ast.Inspect(f.tree, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CompositeLit:
				if len(n.Elts) > 0 && n.Type != nil && types.ExprString(n.Type) == "copies.Facts" {
					found[f.path] = true
				}
			case *ast.CallExpr: // copies.View.Of
				if method, ok := n.Fun.(*ast.SelectorExpr); ok && method.Sel.Name == "Of" && len(n.Args) == 2 {
					found[f.path] = true
				}
			}
			return true
		})
	}
	if got := slices.Sorted(maps.Keys(found)); !slices.Equal(got, slices.Sorted(slices.Values(factGatherers))) {
		t.Errorf("facts are made in %v, want only %v", got, factGatherers)
	}
}
