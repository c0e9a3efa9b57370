package execdriver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
)

const (
	// maxOutput is how much of a successful command's output Run returns.
	maxOutput = 1 << 10
	// maxOffer limits the output of the offer command, which has to fit into an environment variable.
	maxOffer = 64 << 10
)

var (
	placeholder = regexp.MustCompile(`\{(partition|topic|index|directory|key)\}`)
	// plain values mean the same in any shell quoting. Others become variables, so that they are never parsed as code.
	plain = regexp.MustCompile(`^[A-Za-z0-9/._-]+$`)
)

// run runs one of a store's commands, if it is set, and names it in the error.
func run(ctx context.Context, name, script string, p driver.Partition) (string, error) {
	if script == "" {
		return "", nil
	}
	text, err := Run(ctx, script, p, "")
	if err != nil {
		return "", fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// Run runs a shell script and returns its output. Child processes may outlive the script. The key replaces {key}, which
// store tests use.
func Run(ctx context.Context, script string, p driver.Partition, key string) (string, error) {
	text, err := shell(ctx, script, p, map[string]string{"key": key}, maxOutput)
	return strings.TrimSpace(text), err
}

// shell runs a script with additional variables, and returns up to limit bytes of its output.
func shell(
	ctx context.Context, script string, p driver.Partition, vars map[string]string, limit int64,
) (string, error) {
	// A daemon would keep a pipe open, so the output goes to an unlinked file.
	output, err := os.CreateTemp("", "naradctl-plane-command-")
	if err != nil {
		return "", err
	}
	defer output.Close()
	if err := destroy.Remove(output.Name(), destroy.Scratch("a command's output")); err != nil {
		return "", err
	}
	vars["partition"], vars["directory"] = p.Name, p.Directory
	vars["topic"], vars["index"], _ = strings.Cut(p.Name, "/")
	script = placeholder.ReplaceAllStringFunc(script, func(name string) string {
		name = strings.Trim(name, "{}")
		if plain.MatchString(vars[name]) {
			return vars[name]
		}
		return "${" + name + "}"
	})
	cmd := subprocess.Command(ctx, "/bin/sh", "-ec", script)
	for name, value := range vars {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	cmd.Stdout, cmd.Stderr = output, output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	switch err := subprocess.Run(cmd); {
	case err == nil:
		text, err := io.ReadAll(io.NewSectionReader(output, 0, limit))
		return string(text), err
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return "", withOutput(fmt.Errorf("the command did not finish in time: %w", ctx.Err()), output)
	case ctx.Err() != nil:
		return "", withOutput(fmt.Errorf("the command was interrupted: %w", context.Cause(ctx)), output)
	default:
		return "", withOutput(err, output)
	}
}

// withOutput adds an excerpt of a command's last output to its error.
func withOutput(err error, output *os.File) error {
	const tail = 16 << 10
	info, statErr := output.Stat()
	if statErr != nil {
		return err
	}
	text, _ := io.ReadAll(io.NewSectionReader(output, max(0, info.Size()-tail), tail))
	if excerpt := cluster.Excerpt(string(text)); excerpt != "" {
		return fmt.Errorf("%w: %s", err, excerpt)
	}
	return err
}
