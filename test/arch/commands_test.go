package arch

import (
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// ownCommand matches one of the product's commands, except on the indented line of an example.
	ownCommand = regexp.MustCompile(
		`(?m)^(?:\S.*| [^ ].*)?naradctl-plane (cluster|store|topic|tls|context|group) [a-z]`)
	// fixedTexts name commands without suggesting one: in help, notices on disk, and the patterns of older errors.
	fixedTexts = []string{
		program + "cli/root.go", program + "cli/store.go", "controller/internal/report/compat.go",
		"internal/config/print.go", "nodeagent/directory/paths_adopt.go", "nodeagent/directory/standby_rescue.go",
	}
)

// TestCommandsAreValues checks that only package cmdline spells the product's commands and quotes for a shell.
func TestCommandsAreValues(t *testing.T) {
	for _, f := range loadFiles(t) {
		top, _, _ := strings.Cut(f.path, "/")
		if f.test() || slices.Contains([]string{"test", "proto", "deploy"}, top) ||
			strings.HasPrefix(f.path, "internal/cmdline/") {
			continue
		}
		ast.Inspect(f.tree, func(n ast.Node) bool {
			literal, ok := n.(*ast.BasicLit)
			switch {
			case !ok:
			case strings.Contains(joinedText(literal), `'\''`):
				t.Errorf("%s: quote with package cmdline", f.position(n))
			case ownCommand.MatchString(joinedText(literal)) && !slices.Contains(fixedTexts, f.path):
				t.Errorf("%s: build the command with package cmdline", f.position(n))
			}
			return true
		})
	}
}
