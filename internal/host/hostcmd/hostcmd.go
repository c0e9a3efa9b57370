// Package hostcmd builds the steps that an operator takes on an agent's host. It never runs their commands.
package hostcmd

import (
	"os/exec"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// Step is something that an operator must do on this host.
type Step struct {
	Reason string
	// Command is cmdline.None if no command applies.
	Command cmdline.Command
	// Effect must be set if the command moves or deletes data, or interrupts a service. See cmdline.Offer.
	Effect string
}

// Root returns a command that needs root. It uses sudo if that is installed, which also works for root.
func Root(args ...string) cmdline.Command { return AsRoot(cmdline.New(args...)) }

// AsRoot is Root for a command of one program.
func AsRoot(c cmdline.Command) cmdline.Command {
	if _, err := exec.LookPath("sudo"); err == nil {
		return c.Under("sudo")
	}
	return c
}

// As returns a command that runs as a user. Use it for files of that user, who could replace them with links.
func As(user string, args ...string) cmdline.Command {
	return Root("runuser", "-u", user, "--").WithAll(args)
}

// Prints returns a command that fails unless another prints exactly one given line. It guards a step whose subject may
// have changed by the time that the operator runs or repeats it.
func Prints(c cmdline.Command, line string) cmdline.Command {
	return cmdline.Pipe(c, cmdline.New("grep", "-qxF", line))
}

// WriteFile returns the command that writes a world-readable file.
func WriteFile(path string, lines ...string) cmdline.Command {
	return cmdline.Pipe(cmdline.New("printf", `%s\n`).WithAll(lines), Root("tee", path))
}

var unitEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`)

// UnitWord makes text one word of a setting in a systemd unit.
func UnitWord(text string) string {
	if text = strings.ReplaceAll(text, "%", "%%"); cmdline.IsPlain(text) {
		return text
	}
	return `"` + unitEscaper.Replace(text) + `"`
}
