package cli

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// suggestion matches a command in a message: after the program's name, or in quotes without it.
var suggestion = regexp.MustCompile(
	`(?m)(?:naradctl-plane |")((?:cluster|topic|store|group|context|tls|config) [a-z][^"\n;,()|>\x60#:]*)|` +
		`naradctl-plane ((?:produce|consume|routes|agent|controller|dev) [^"\n;,()|>\x60#]*)`)

// checkSuggestion verifies that a command line names a real command and only flags that the command has.
func checkSuggestion(root *cobra.Command, line string) error {
	words := strings.Fields(strings.TrimRight(line, ". "))
	cmd, rest, err := root.Find(words)
	if err != nil {
		return err
	}
	takesArguments := strings.Contains(cmd.Use, " ")
	if cmd.HasSubCommands() && !takesArguments && len(rest) > 0 && !strings.ContainsAny(rest[0][:1], "-%") {
		return fmt.Errorf("%q has no subcommand %q", cmd.CommandPath(), rest[0])
	}
	cmd.InitDefaultHelpFlag()
	for _, word := range rest {
		if strings.HasPrefix(word, "'") {
			break // a quoted shell command has flags of its own
		}
		name, isFlag := strings.CutPrefix(word, "--")
		name, _, _ = strings.Cut(name, "=")
		if isFlag && name != "" && cmd.Flag(name) == nil {
			return fmt.Errorf("%q has no flag --%s", cmd.CommandPath(), name)
		}
	}
	return nil
}

// stringsIn returns the string literals of a Go file.
func stringsIn(t *testing.T, path string) (out []string) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // the parser has accepted it
			out = append(out, text)
		}
	}
	return out
}

// TestSuggestedCommandsExist checks every command that a status line, an error, a help text or an alert suggests.
func TestSuggestedCommandsExist(t *testing.T) {
	root := (&app{stdout: os.Stdout, stderr: os.Stderr}).root()
	for _, wrong := range []string{"cluster partition mend orders/1", "cluster decommission a --override"} {
		if checkSuggestion(root, wrong) == nil {
			t.Errorf("%q was accepted", wrong)
		}
	}
	checked := 0
	check := func(path, text string) {
		for _, match := range suggestion.FindAllStringSubmatch(text, -1) {
			checked++
			if err := checkSuggestion(root, match[1]+match[2]); err != nil {
				t.Errorf("%s suggests %q: %v", path, match[0], err)
			}
		}
	}
	for _, dir := range []string{"client", "consensus", "deploy", "fsm", "internal", "nodeagent", "planner", "transfer"} {
		err := filepath.WalkDir(filepath.Join("../..", dir), func(path string, _ fs.DirEntry, err error) error {
			switch {
			case strings.HasSuffix(path, "alerts.yml"):
				text, err := os.ReadFile(path)
				check(path, string(text))
				return err
			case strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"):
				check(path, strings.Join(stringsIn(t, path), "\n"))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if checked < 100 {
		t.Errorf("only %d suggestions were found", checked)
	}
}
