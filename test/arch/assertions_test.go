package arch

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// foreignMethods are methods of the standard library's types, which this module cannot rename.
var foreignMethods = []string{"Bytes", "CloseWrite", "Unwrap"}

// isForeign also accepts the getters of protobuf messages, whose names "make breaking" guards.
func isForeign(method string) bool {
	name, _, _ := strings.Cut(method, "(")
	return slices.Contains(foreignMethods, name) || strings.HasPrefix(name, "Get")
}

// namesakes are the types that have an asserted interface's methods, but are never the subject of that assertion.
var namesakes = map[string][]string{
	"internal/health.Reporter":      {"internal/health.Set", "nodeagent.Agent"},
	"internal/extension.CopyFinder": {"internal/extension.Abilities"},
	"internal/extension.Pruner":     {"nodeagent/stores.Stores"},
	"internal/extension.TrashMeter": {"nodeagent/stores.Stores"},
	"internal/destroy.Recorder":     {"nodeagent.deletionLog"},
}

// unchecked lists the asserted interfaces that need no var _.
var unchecked = []string{
	"transfer.OpenFailureReporter", // only other programs still implement it
	// Sum types: the type switch of the step function checks each member.
	"transfer/handoff.Event", "transfer/move.Event",
}

const (
	storeResolver  = "internal/extension/abilities.go"
	driverResolver = "internal/drivers/contract/abilities.go"
)

// resolvers lists, by package, the files and folders that may assert to its interfaces. All other code tests a field of
// the value that the first of them declares.
var resolvers = map[string][]string{
	"transfer/store":            {storeResolver, "transfer/store/recovery.go"}, // RecoveryOf is released
	"internal/extension":        {storeResolver},
	"internal/health":           {storeResolver},
	"internal/destroy":          {storeResolver, "internal/destroy/"}, // the gate takes plain stores
	"driver":                    {driverResolver, "driver/"},          // a driver's own process, and its test suite
	"internal/drivers/contract": {driverResolver},
}

// subjects maps the usual names of a store and a driver to the package of their optional interfaces. An interface that
// is declared elsewhere would otherwise evade resolvers.
var subjects = map[string]string{"store": "transfer/store", "staging": "transfer/store", "driver": "driver"}

// TestAssertedInterfacesAreChecked checks that renaming a method cannot silently disable a type assertion, and that the
// abilities of stores and drivers are resolved in one place.
func TestAssertedInterfacesAreChecked(t *testing.T) {
	product := slices.DeleteFunc(slices.Clone(loadFiles(t)), func(f goFile) bool {
		return f.test() || f.generated() || strings.HasPrefix(f.path, "test/")
	})
	for _, problem := range checkAssertions(product) {
		t.Error(problem)
	}
}

func TestAssertionCheckCanFail(t *testing.T) {
	const (
		hook     = "type hook interface{ Keep() }\ntype a struct{}\nfunc (a) Keep() {}\n"
		checked  = "var _ hook = (*a)(nil)\n"
		asserted = "func f(v any) { _ = v.(hook) }\n"
	)
	for _, tc := range []struct{ dir, source, want string }{
		{"p", hook + checked + asserted, ""},
		{"p", "func f(v any) { _ = v.(interface{ Unwrap() []error }) }", ""},
		{"p", "func f(v any) { _ = v.(interface{ Keep() }) }", "anonymous"},
		{"p", "func f(v any) { switch v.(type) { case interface{ Keep() }: } }", "anonymous"},
		{"p", "func f(v any) { type hook interface{ Keep() }; _ = v.(hook) }", "no type"},
		{"p", hook + asserted, "no type"},
		{"p", hook + "func f(v any) { optional[hook](v) }", "no type"},
		{"p", hook + checked + asserted + "type b struct{}\nfunc (*b) Keep() {}", "p.b has the methods"},
		{"nodeagent/directory", hook + checked + "func f() { _ = s.opts.Driver.(hook) }", driverResolver},
		{"transfer", hook + checked + "func f() { _ = r.m.cfg.Store.(hook) }", storeResolver},
		{"transfer", hook + checked + "func f() { _ = staging.(hook) }", storeResolver},
		{"transfer/store", hook + checked + asserted, storeResolver},
		{"internal/extension", hook + checked + "func f(v any) { switch v.(type) { case hook: } }", storeResolver},
		{"internal/extension", hook + checked + "func f(v any) { optional[hook](v) }", storeResolver},
		{"internal/destroy", hook + checked + asserted, ""},
	} {
		f := goFile{path: tc.dir + "/f.go", fset: token.NewFileSet()}
		var err error
		if f.tree, err = parser.ParseFile(f.fset, f.path, "package p\n"+tc.source, 0); err != nil {
			t.Fatal(err)
		}
		got := strings.Join(checkAssertions([]goFile{f}), "\n")
		if !strings.Contains(got, tc.want) || tc.want == "" && got != "" {
			t.Errorf("%s\ngot %q, want %q", tc.source, got, tc.want)
		}
	}
}

// declarations indexes types by "directory.Name". It works on syntax, so it compares types only by name.
type declarations struct {
	methods    map[string][]string // of interfaces, without the embedded ones
	embedded   map[string][]string // by interface
	implements map[string][]string // the methods of other types
	checks     map[string][]string // by type, the interfaces of its "var _ Interface = Type" declarations
}

func checkAssertions(files []goFile) (problems []string) {
	d := declarations{map[string][]string{}, map[string][]string{}, map[string][]string{}, map[string][]string{}}
	for _, f := range files {
		d.add(f)
	}
	for _, f := range files {
		eachAssertion(f, func(subject, asserted ast.Expr) {
			for _, problem := range d.check(f, subject, asserted) {
				problems = append(problems, f.position(asserted)+": "+problem)
			}
		})
	}
	return problems
}

// eachAssertion visits type assertions, the cases of type switches, and type arguments, which a generic function may
// assert to. subject is nil for a type argument.
func eachAssertion(f goFile, visit func(subject, asserted ast.Expr)) {
	ast.Inspect(f.tree, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.TypeAssertExpr:
			if n.Type != nil {
				visit(n.X, n.Type)
			}
		case *ast.TypeSwitchStmt:
			for _, clause := range n.Body.List {
				for _, asserted := range clause.(*ast.CaseClause).List {
					visit(nil, asserted)
				}
			}
		case *ast.CallExpr:
			if instance, ok := n.Fun.(*ast.IndexExpr); ok {
				visit(nil, instance.Index)
			}
		}
		return true
	})
}

func (d declarations) check(f goFile, subject, asserted ast.Expr) (problems []string) {
	if literal, ok := asserted.(*ast.InterfaceType); ok {
		if methods, embedded := members(f, literal); len(embedded) > 0 || !all(methods, isForeign) {
			return []string{"assertion to an anonymous interface: name it, and check its implementations with var _"}
		}
		return nil
	}
	name := typeName(f, asserted)
	var methods []string
	for _, part := range d.closure(name) {
		methods = append(methods, d.methods[part]...)
	}
	if all(methods, isForeign) || slices.Contains(unchecked, name) { // another module's type has no methods here
		return nil
	}
	if allowed := resolversOf(subject, name); allowed != nil &&
		!slices.ContainsFunc(allowed, func(prefix string) bool { return strings.HasPrefix(f.path, prefix) }) {
		return []string{"assertion to " + name + ": resolve it once in " + allowed[0] + ", and test that field"}
	}
	checked := func(typ string) bool { return slices.Contains(d.closure(d.checks[typ]...), name) }
	if !slices.ContainsFunc(slices.Collect(maps.Keys(d.checks)), checked) {
		return []string{fmt.Sprintf("no type is checked against %s: add var _ %s = ...", name, path.Base(name))}
	}
	for _, typ := range slices.Sorted(maps.Keys(d.implements)) {
		has := func(method string) bool { return slices.Contains(d.implements[typ], method) }
		if all(methods, has) && !checked(typ) && !slices.Contains(namesakes[name], typ) {
			problems = append(problems, typ+" has the methods of "+name+", but no var _ that checks them")
		}
	}
	return problems
}

// resolversOf returns where subject may be asserted to the named interface, or nil if that is allowed anywhere.
func resolversOf(subject ast.Expr, name string) []string {
	if allowed, ok := resolvers[strings.TrimSuffix(name, path.Ext(name))]; ok {
		return allowed
	}
	if field, ok := subject.(*ast.SelectorExpr); ok {
		subject = field.Sel
	}
	if variable, ok := subject.(*ast.Ident); ok {
		return resolvers[subjects[strings.ToLower(variable.Name)]]
	}
	return nil
}

// closure returns the named interfaces and all that they embed.
func (d declarations) closure(names ...string) (out []string) {
	for _, name := range names {
		out = append(append(out, name), d.closure(d.embedded[name]...)...)
	}
	return out
}

func (d declarations) add(f goFile) {
	ast.Inspect(f.tree, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.TypeSpec:
			if literal, ok := n.Type.(*ast.InterfaceType); ok {
				name := typeName(f, n.Name)
				d.methods[name], d.embedded[name] = members(f, literal)
			}
		case *ast.FuncDecl:
			if n.Recv != nil {
				typ := typeName(f, n.Recv.List[0].Type)
				d.implements[typ] = append(d.implements[typ], describeMethod(n.Name, n.Type))
			}
		case *ast.ValueSpec:
			if n.Names[0].Name == "_" && n.Type != nil && len(n.Values) == 1 {
				typ := typeName(f, n.Values[0])
				d.checks[typ] = append(d.checks[typ], typeName(f, n.Type))
			}
		}
		return true
	})
}

func members(f goFile, literal *ast.InterfaceType) (methods, embedded []string) {
	for _, field := range literal.Methods.List {
		if len(field.Names) > 0 {
			methods = append(methods, describeMethod(field.Names[0], field.Type.(*ast.FuncType)))
		} else {
			embedded = append(embedded, typeName(f, field.Type))
		}
	}
	return methods, embedded
}

var qualifiers = regexp.MustCompile(`\w+\.`)

// describeMethod returns "Name(parameters)(results)", with types that lack their packages.
func describeMethod(name *ast.Ident, fn *ast.FuncType) string {
	text := name.Name
	for _, fields := range []*ast.FieldList{fn.Params, cmp.Or(fn.Results, &ast.FieldList{})} {
		text += "("
		for _, field := range fields.List {
			typ := "func" // without the names of its parameters
			if _, isFunc := field.Type.(*ast.FuncType); !isFunc {
				typ = qualifiers.ReplaceAllString(types.ExprString(field.Type), "")
			}
			text += strings.Repeat(typ+",", max(1, len(field.Names)))
		}
		text += ")"
	}
	return text
}

// typeName returns "directory.Name" for a type, a pointer to it, or a value such as T{} or (*T)(nil).
func typeName(f goFile, e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return path.Dir(f.path) + "." + e.Name
	case *ast.SelectorExpr:
		qualifier, _ := e.X.(*ast.Ident)
		for _, spec := range f.tree.Imports {
			imported, _ := strconv.Unquote(spec.Path.Value)
			local := path.Base(imported)
			if spec.Name != nil {
				local = spec.Name.Name
			}
			if qualifier != nil && qualifier.Name == local {
				return strings.TrimPrefix(imported, module+"/") + "." + e.Sel.Name
			}
		}
	case *ast.StarExpr:
		return typeName(f, e.X)
	case *ast.ParenExpr:
		return typeName(f, e.X)
	case *ast.IndexExpr:
		return typeName(f, e.X)
	case *ast.CallExpr:
		return typeName(f, e.Fun)
	case *ast.CompositeLit:
		return typeName(f, e.Type)
	}
	return ""
}

func all(names []string, holds func(string) bool) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return !holds(name) })
}
