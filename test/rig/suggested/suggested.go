// Package suggested reads the product's own commands from source code that builds them with package cmdline, for the
// tests that check every suggestion.
package suggested

import (
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// Commands holds the words of each of the product's commands, by its name in package cmdline.
type Commands map[string]string

// Load reads the commands of the module at root.
func Load(root string) Commands {
	source := must.Get(os.ReadFile(filepath.Join(root, "internal", "cmdline", "own.go")))
	commands := Commands{}
	for _, match := range regexp.MustCompile(`(\w+) += own\("(.*)"`).FindAllSubmatch(source, -1) {
		commands[string(match[1])] = "naradctl-plane " + string(match[2])
	}
	return commands
}

// Text returns the line of an expression such as cmdline.MoveStart.With(name, "--to", node), with %s for each argument
// that is not a literal. It returns "" for any other node.
func (c Commands) Text(node ast.Node) string {
	if name, ok := node.(*ast.SelectorExpr); ok {
		if pkg, ok := name.X.(*ast.Ident); ok && pkg.Name == "cmdline" {
			return c[name.Sel.Name]
		}
	}
	call, ok := node.(*ast.CallExpr)
	if !ok {
		return ""
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || c.Text(method.X) == "" {
		return ""
	}
	text := c.Text(method.X)
	switch method.Sel.Name {
	case "AcceptingLoss":
		text += " --accept-loss"
	case "With", "WithAll":
		for _, arg := range call.Args {
			word := "%s"
			if literal, ok := arg.(*ast.BasicLit); ok {
				word, _ = strconv.Unquote(literal.Value) // a number yields no text
			}
			text += " " + word
		}
	}
	return text
}
