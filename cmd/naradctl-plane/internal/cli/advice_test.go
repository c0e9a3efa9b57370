package cli

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/suggested"
)

// suggestion matches a command in a message: after the program's name, or in quotes without it.
var suggestion = regexp.MustCompile(
	`(?m)(?:naradctl-plane |")((?:cluster|topic|store|group|context|tls|config) [a-z][^"\n;,()|>\x60#:]*)|` +
		`naradctl-plane ((?:produce|consume|routes|agent|controller|dev) [^"\n;,()|>\x60#]*)`)

// port matches the one kind of colon that does not end a command.
var port = regexp.MustCompile(`:\d+`)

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
	if cmd.HasSubCommands() && !takesArguments && len(rest) > 0 && rest[0] == "%s" {
		return nil // the subcommand is a variable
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

// checkComplete verifies that a command line has the arguments and flags that its usage line requires.
func checkComplete(root *cobra.Command, line string) error {
	cmd, rest, err := root.Find(strings.Fields(line))
	if err != nil {
		return err
	}
	if slices.Contains(rest, "--help") {
		return errors.New("help is no remedy")
	}
	positional := slices.DeleteFunc(slices.Clone(rest), func(word string) bool { return word[0] == '-' })
	if wanted := arguments(cmd); len(positional) < len(wanted) {
		if missing := wrongArguments(wanted, positional); missing != "" {
			return errors.New(missing)
		}
	}
	required, _, _ := strings.Cut(cmd.Use, "(") // alternatives follow
	for _, word := range strings.Fields(required) {
		if strings.HasPrefix(word, "--") && !slices.Contains(rest, word) && !slices.Contains(rest, "--dry-run") {
			return fmt.Errorf("%s is missing", word)
		}
	}
	return nil
}

// concatenation returns the text of a string expression, with %s for each part that is not a literal.
func concatenation(expr ast.Expr, visitOther func(ast.Node) bool) string {
	if sum, ok := expr.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		return concatenation(sum.X, visitOther) + concatenation(sum.Y, visitOther)
	}
	if literal, ok := expr.(*ast.BasicLit); ok {
		text, _ := strconv.Unquote(literal.Value) // a number yields no text
		return text
	}
	ast.Inspect(expr, visitOther)
	return "%s"
}

// stringsIn returns the string expressions of a Go file, and the lines of the commands that it builds.
func stringsIn(t *testing.T, own suggested.Commands, path string) (out []string) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	var visit func(ast.Node) bool
	visit = func(node ast.Node) bool {
		if line := own.Text(node); line != "" {
			out = append(out, line)
			return false
		}
		sum, isBinary := node.(*ast.BinaryExpr)
		if _, isLiteral := node.(*ast.BasicLit); !isLiteral && (!isBinary || sum.Op != token.ADD) {
			return true
		}
		text := concatenation(node.(ast.Expr), visit)
		out = append(out, text)
		return false
	}
	ast.Inspect(file, visit)
	return out
}

// TestSuggestedCommandsExist checks every command that a status line, an error, a help text or an alert suggests.
// One that starts with the program's name is meant to be copied, so it must also be complete.
func TestSuggestedCommandsExist(t *testing.T) {
	root := (&app{stdout: os.Stdout, stderr: os.Stderr}).root()
	for _, wrong := range []string{"cluster partition mend orders/1", "cluster decommission a --override"} {
		if checkSuggestion(root, wrong) == nil {
			t.Errorf("%q was accepted", wrong)
		}
	}
	for _, incomplete := range []string{"cluster move retry", "cluster partition discard orders/1", "agent --help"} {
		if checkComplete(root, incomplete) == nil {
			t.Errorf("%q was accepted", incomplete)
		}
	}
	checked, own := 0, suggested.Load("../../../..")
	check := func(path, text string) {
		text = strings.ReplaceAll(text, "\\\n", "") // a continued line
		text = port.ReplaceAllString(text, "")
		for _, match := range suggestion.FindAllStringSubmatch(text, -1) {
			checked++
			err := checkSuggestion(root, match[1]+match[2])
			if err == nil && strings.HasPrefix(match[0], "naradctl-plane") {
				err = checkComplete(root, match[1]+match[2])
			}
			if err != nil {
				t.Errorf("%s suggests %q: %v", path, match[0], err)
			}
		}
	}
	for _, dir := range []string{"client", "cmd", "consensus", "controller", "deploy", "fsm", "internal",
		"nodeagent", "planner", "transfer"} {
		err := filepath.WalkDir(filepath.Join("../../../..", dir), func(path string, _ fs.DirEntry, err error) error {
			switch {
			case strings.HasSuffix(path, "alerts.yml"):
				text, err := os.ReadFile(path)
				check(path, string(text))
				return err
			case strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"):
				check(path, strings.Join(stringsIn(t, own, path), "\n"))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if checked < 200 {
		t.Errorf("only %d suggestions were found", checked)
	}
}

// follow runs the last command that an error suggests, split into arguments by a shell.
func (r result) follow(t *testing.T) {
	t.Helper()
	commands := regexp.MustCompile(`naradctl-plane ([^"\n;)]+)`).FindAllStringSubmatch(r.stderr, -1)
	if len(commands) == 0 {
		t.Fatalf("no command is suggested: %s", r)
	}
	words, err := exec.Command("bash", "-O", "failglob", "-c", `printf '%s\n' `+commands[len(commands)-1][1]).Output()
	must.OK(t, err)
	run(t, "", strings.Split(strings.TrimSpace(string(words)), "\n")...).is(t, codeDone)
}

func TestRemedyForAMissingCA(t *testing.T) {
	freshUser(t)
	typed(t, "tls issue alice").follow(t)
	typed(t, "tls issue alice").is(t, codeDone)
}

func TestHelpForAnUnknownCommandWarns(t *testing.T) {
	for line, warns := range map[string]bool{
		"topic alter --help": true, "alter -h": true,
		"topic --help": false, "topic": false, "help topic": false, "topic create alter --help": false,
	} {
		r := typed(t, line)
		r.is(t, codeDone, "Usage:")
		if strings.Contains(r.stderr, `unknown command "alter"`) != warns {
			t.Errorf("%s: %s", line, r)
		}
	}
}
