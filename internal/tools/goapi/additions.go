package main

import (
	"errors"
	"fmt"
	"go/types"
	"io"
	"maps"
	"slices"
	"strings"
)

// names returns every name that an importer of the packages can use: their declarations, and the fields and methods
// of the types that they expose. An exposed internal type appears under its own package.
func names(module string, list []*types.Package) map[string]bool {
	out := map[string]bool{}
	add := func(name string) { out[strings.TrimPrefix(name, module+"/")] = true }
	for o := range exported(list...) {
		add(qualified(o))
	}
	for name, o := range reachable(module, list...) {
		add(name)
		for _, m := range members(o.Type()) {
			add(name + "." + m.Name())
		}
	}
	return out
}

// checkAdditions fails unless the file lists exactly the present names that no release has.
func checkAdditions(out io.Writer, file string, released, present map[string]bool) error {
	listed, err := readList(file)
	if err != nil {
		return err
	}
	isNew := func(name string) bool { return present[name] && !released[name] }
	var missing, stale error
	for _, name := range slices.Sorted(maps.Keys(present)) {
		if isNew(name) && !slices.Contains(listed, name) {
			fmt.Fprintln(out, name)
			missing = fmt.Errorf("the names above are newly exported, and must be kept once they are released: "+
				"unexport them, or add their lines to %s", file)
		}
	}
	if rest := slices.DeleteFunc(listed, isNew); len(rest) > 0 {
		stale = fmt.Errorf("remove these names from %s, because they are released or no longer exist: %s",
			file, strings.Join(rest, ", "))
	}
	return errors.Join(missing, stale)
}
