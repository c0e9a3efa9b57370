// Package cmdline is the one representation of a command that the product suggests to an operator. It renders commands
// for a POSIX shell, and never runs them.
//
// Operators paste these commands without reading them. Every argument is therefore quoted, and no command contains a
// secret. For the same reason, a command is offered only as a value in a Message, and is never recognized in text.
package cmdline

import (
	"fmt"
	"regexp"
	"strings"
)

// Effect classifies a command's effect on data.
type Effect uint8

// The values of Effect.
const (
	KeepsData Effect = iota
	// LosesData marks a command that deletes or abandons data, and therefore needs an operator's decision.
	LosesData
)

// Command is a program with its arguments, or several of them in one line. It is immutable and comparable. The zero
// value means that there is no command, and renders as "".
type Command struct {
	// script is shell syntax that precedes args. Each of args follows a NUL, which no argument can contain.
	script, args string
	// host is where the command runs, if that is not the operator's own.
	host    string
	comment string
	effect  Effect
}

// None is the absence of a command.
var None Command

// New returns the command for a program and its arguments.
func New(args ...string) Command { return None.WithAll(args) }

// Script returns a command whose line is already rendered, such as one from the API, or needs the shell's syntax.
func Script(line string) Command { return Command{script: line} }

// With returns c with further arguments, each formatted as by fmt.Sprint.
func (c Command) With(args ...any) Command {
	for _, arg := range args {
		c.args += "\x00" + strings.ReplaceAll(fmt.Sprint(arg), "\x00", "?")
	}
	return c
}

// WithAll is With for a list.
func (c Command) WithAll(args []string) Command {
	for _, arg := range args {
		c = c.With(arg)
	}
	return c
}

// Under returns c prefixed with a wrapper program, such as sudo. c must be a single command, not a script.
func (c Command) Under(program string) Command {
	c.args = New(program).args + c.args
	return c
}

// On returns c as it is run on another host, through SSH.
func (c Command) On(host string) Command {
	c.host = host
	return c
}

// Noting returns c with a comment for the operator.
func (c Command) Noting(comment string) Command {
	c.comment = comment
	return c
}

// Comment returns what Noting has set.
func (c Command) Comment() string { return c.comment }

// Having returns c with another effect.
func (c Command) Having(effect Effect) Command {
	c.effect = effect
	return c
}

// LosesData reports whether the command, or any part of it, deletes data or gives it up.
func (c Command) LosesData() bool { return c.effect == LosesData }

// Program returns the first word of the command, without its host.
func (c Command) Program() string {
	program, _, _ := strings.Cut(c.line(), " ")
	return program
}

// All returns a line that runs commands in order, and stops at the first failure.
func All(commands ...Command) Command { return combine(" && ", commands) }

// Each returns a line that runs commands in order, whether or not they fail.
func Each(commands ...Command) Command { return combine("; ", commands) }

// Pipe returns a line that passes the output of each command to the next.
func Pipe(commands ...Command) Command { return combine(" | ", commands) }

// combine joins commands with a shell operator. The result has the most destructive effect, and the last comment.
func combine(operator string, commands []Command) (out Command) {
	var lines []string
	for _, c := range commands {
		lines = append(lines, c.Noting("").String())
		out.effect, out.comment = max(out.effect, c.effect), c.comment
	}
	out.script = strings.Join(lines, operator)
	return out
}

var (
	plainWord = regexp.MustCompile(`^[\w/.+,:=@%-]+$`)
	// plainLine matches a line that a local shell passes to ssh unchanged.
	plainLine = regexp.MustCompile(`^[\w/.+,:=@% -]+$`)
	// expandsInQuotes matches what a shell does not keep as it is within double quotes.
	expandsInQuotes = regexp.MustCompile("[$`\"!]|\\\\([^n]|$)")
)

// IsPlain reports whether a word needs no quotes.
func IsPlain(word string) bool { return plainWord.MatchString(word) }

// Quote makes text one word, with quotes only if it needs them. The word is printable and on one line.
func Quote(text string) string {
	if IsPlain(text) {
		return text
	}
	if OneLine(text) == text {
		return AlwaysQuote(text)
	}
	// dash lacks $'...', so printf produces the text. A command substitution drops trailing newlines, which therefore
	// come from the third character of the shell's default IFS.
	body := strings.TrimRight(text, "\n")
	var format strings.Builder
	for i, b := range []byte(body) {
		if b < ' ' || b > '~' || strings.IndexByte(`'"\%!`, b) >= 0 || i == 0 && b == '-' {
			fmt.Fprintf(&format, `\%03o`, b)
		} else {
			format.WriteByte(b)
		}
	}
	return `"$(printf '` + format.String() + `')` + strings.Repeat("${IFS#??}", len(text)-len(body)) + `"`
}

// AlwaysQuote makes text one word in single quotes.
func AlwaysQuote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// line renders the command without its host and comment.
func (c Command) line() string {
	line := c.script
	for _, arg := range strings.Split(c.args, "\x00")[1:] {
		line += " " + Quote(arg)
	}
	return strings.TrimPrefix(line, " ")
}

// String renders the command on one line.
func (c Command) String() string {
	line := c.line()
	switch {
	case c.host == "", plainLine.MatchString(line):
	case strings.Contains(line, "'") && !expandsInQuotes.MatchString(line) && OneLine(line) == line:
		line = `"` + line + `"`
	default:
		line = Quote(line)
	}
	if c.host != "" {
		line = "ssh " + Quote(c.host) + " " + line
	}
	if c.comment != "" {
		line += "  # " + c.comment
	}
	return OneLine(line)
}

// Format implements fmt.Formatter. %q only surrounds the command with quotation marks, because Go's escapes would
// change what a shell does with it.
func (c Command) Format(f fmt.State, verb rune) {
	if verb == 'q' {
		fmt.Fprint(f, `"`+c.String()+`"`)
	} else {
		fmt.Fprint(f, c.String())
	}
}

// Describe returns effect, the description of c's effect, or "deletes data" if effect is empty and c loses data.
func Describe(effect string, c Command) string {
	if effect == "" && c.LosesData() {
		return "deletes data"
	}
	return effect
}
