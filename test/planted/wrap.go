package planted

import (
	"fmt"
	"go/ast"
	"go/types"
	"slices"
	"strings"
)

// signature holds the types of a function as source text. The receiver counts as the first parameter.
type signature struct{ params, results []string }

func signatureOf(fn *ast.FuncDecl) signature {
	return signature{append(typesOf(fn.Recv), typesOf(fn.Type.Params)...), typesOf(fn.Type.Results)}
}

func (s signature) String() string {
	return fmt.Sprintf("func(%s) (%s)", strings.Join(s.params, ", "), strings.Join(s.results, ", "))
}

func typesOf(fields *ast.FieldList) (out []string) {
	if fields == nil {
		return nil
	}
	for _, f := range fields.List {
		for range max(1, len(f.Names)) {
			out = append(out, types.ExprString(f.Type))
		}
	}
	return out
}

// qualifiedName returns "function" or "Type.method".
func qualifiedName(fn *ast.FuncDecl) string {
	if fn.Recv == nil {
		return fn.Name.Name
	}
	return strings.TrimPrefix(typesOf(fn.Recv)[0], "*") + "." + fn.Name.Name
}

func realName(fn *ast.FuncDecl) string {
	return "real" + strings.ToUpper(fn.Name.Name[:1]) + fn.Name.Name[1:]
}

// asFunction returns an expression for a renamed copy of fn that takes the receiver, if any, as its first argument.
func asFunction(fn *ast.FuncDecl, name string) string {
	if fn.Recv == nil {
		return name
	}
	return "(" + typesOf(fn.Recv)[0] + ")." + name
}

// wrap renames each wrapped function of the file, and appends a dispatcher with the original name. Line numbers stay
// the same.
func (f file) wrap(wrappers map[string][]wrapper) (text string, changed bool) {
	text = f.text
	for _, fn := range slices.Backward(f.functions) { // backward, so that earlier offsets stay valid
		if list := wrappers[qualifiedName(fn)]; list != nil {
			text = text[:f.offset(fn.Name.Pos())] + realName(fn) + text[f.offset(fn.Name.End()):] + dispatcher(fn, list)
			changed = true
		}
	}
	at := f.offset(f.tree.Name.End())
	return fmt.Sprintf("%s; import plantedtrigger %q%s", text[:at], triggerPackage, text[at:]), changed
}

// dispatcher returns a function with fn's name and signature that calls the bug that is on, or else the original.
func dispatcher(fn *ast.FuncDecl, wrappers []wrapper) string {
	sig := signatureOf(fn)
	var params, args []string
	for i, t := range sig.params {
		params, args = append(params, fmt.Sprintf("p%d %s", i, t)), append(args, fmt.Sprint("p", i))
		if strings.HasPrefix(t, "...") {
			args[i] += "..."
		}
	}
	call := func(name string) string {
		if len(sig.results) == 0 {
			return fmt.Sprintf("%s(%s); return", name, strings.Join(args, ", "))
		}
		return fmt.Sprintf("return %s(%s)", name, strings.Join(args, ", "))
	}
	receiver := ""
	if fn.Recv != nil {
		receiver, params = "("+params[0]+")", params[1:]
	}
	var b strings.Builder
	fmt.Fprintf(&b, "\nfunc %s %s(%s) (%s) {\n",
		receiver, fn.Name.Name, strings.Join(params, ", "), strings.Join(sig.results, ", "))
	for _, w := range wrappers {
		fmt.Fprintf(&b, "if plantedtrigger.On(%q) { %s }\n", w.bug, call(w.function))
	}
	return b.String() + call(asFunction(fn, realName(fn))) + "\n}\n"
}
