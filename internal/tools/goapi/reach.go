package main

import (
	"go/types"
	"iter"
	"slices"
	"strings"
)

// importable reports whether a package of the module is covered by the compatibility promise.
func importable(module, path string) bool {
	elements := strings.Split(strings.TrimPrefix(path, module+"/"), "/")
	return elements[0] != "test" && !slices.Contains(elements, "internal") && !slices.Contains(elements, "node_modules")
}

// qualified returns the name of a package-level object, with its package's path.
func qualified(o types.Object) string { return o.Pkg().Path() + "." + o.Name() }

// exported yields the exported package-level objects of the packages.
func exported(list ...*types.Package) iter.Seq[types.Object] {
	return func(yield func(types.Object) bool) {
		for _, p := range list {
			for _, name := range p.Scope().Names() {
				if o := p.Scope().Lookup(name); o.Exported() && !yield(o) {
					return
				}
			}
		}
	}
}

// members returns the exported fields and methods of a type, including promoted ones.
func members(t types.Type) []types.Object {
	out := fields(t, map[*types.Struct]bool{})
	if !types.IsInterface(t) {
		t = types.NewPointer(t)
	}
	for m := range types.NewMethodSet(t).Methods() {
		out = append(out, m.Obj())
	}
	return slices.DeleteFunc(out, func(o types.Object) bool { return !o.Exported() })
}

// fields returns the fields of a struct and of the structs that it embeds.
func fields(t types.Type, seen map[*types.Struct]bool) (out []types.Object) {
	if p, ok := t.Underlying().(*types.Pointer); ok {
		t = p.Elem()
	}
	s, ok := t.Underlying().(*types.Struct)
	if !ok || seen[s] {
		return nil
	}
	seen[s] = true
	for f := range s.Fields() {
		if out = append(out, f); f.Embedded() {
			out = append(out, fields(f.Type(), seen)...)
		}
	}
	return out
}

// reachable returns the module's defined types that an importer of the packages can use through aliases, exported
// fields and signatures, by qualified name.
func reachable(module string, list ...*types.Package) map[string]*types.TypeName {
	w := walker{module: module, found: map[string]*types.TypeName{}}
	for o := range exported(list...) {
		w.visit(o.Type())
	}
	return w.found
}

type walker struct {
	module string
	found  map[string]*types.TypeName
}

func (w walker) visit(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		for argument := range t.TypeArgs().Types() {
			w.visit(argument)
		}
		o := t.Obj()
		if o.Pkg() == nil || !strings.HasPrefix(o.Pkg().Path()+"/", w.module+"/") || w.found[qualified(o)] != nil {
			return
		}
		w.found[qualified(o)] = o
		w.visitConstraints(t.TypeParams())
		w.visitMembers(t.Origin())
		w.visit(t.Origin().Underlying())
	case *types.Struct, *types.Interface:
		w.visitMembers(t)
	case *types.Signature:
		w.visitConstraints(t.TypeParams())
		w.visit(t.Params())
		w.visit(t.Results())
	case *types.Tuple:
		for v := range t.Variables() {
			w.visit(v.Type())
		}
	case *types.Map:
		w.visit(t.Key())
		w.visit(t.Elem())
	case *types.Pointer:
		w.visit(t.Elem())
	case *types.Slice:
		w.visit(t.Elem())
	case *types.Array:
		w.visit(t.Elem())
	case *types.Chan:
		w.visit(t.Elem())
	}
}

func (w walker) visitMembers(t types.Type) {
	for _, m := range members(t) {
		w.visit(m.Type())
	}
}

func (w walker) visitConstraints(list *types.TypeParamList) {
	for p := range list.TypeParams() {
		w.visit(p.Constraint())
	}
}
