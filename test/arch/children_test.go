package arch

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// mayPassEnvironment lists the folders that may call os/exec directly. Except for the wrapper itself, their code runs
// only in tests, in tools, or in commands of the CLI, whose environment belongs to the user.
var mayPassEnvironment = []string{
	"internal/host/subprocess/", "test/", "internal/tools/", "internal/rpc/openapi/", "internal/rpc/tunnel/",
	program + "cli/", program + "router/", program + "setup/",
}

func TestDaemonsFilterTheirChildrensEnvironment(t *testing.T) {
	for _, f := range loadFiles(t) {
		contains := func(folder string) bool { return strings.HasPrefix(f.path, folder) }
		if f.test() || slices.ContainsFunc(mayPassEnvironment, contains) {
			continue
		}
		ast.Inspect(f.tree, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok && strings.HasPrefix(s.Sel.Name, "Command") {
				if x, ok := s.X.(*ast.Ident); ok && x.Name == "exec" {
					t.Errorf("%s: use subprocess.Command, which withholds the daemon's credentials", f.position(s))
				}
			}
			return true
		})
	}
}
