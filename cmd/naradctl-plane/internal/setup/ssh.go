package setup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
)

// bootstrap is the only remote command line. It is constant, and means the same to sh, csh and fish. It becomes root
// and runs the script on the first line of its input, so that neither input nor secrets reach a command line, a
// truncated script never runs, and the rest of the input is left to the script.
const bootstrap = `sh -c 's=; test "$(id -u)" = 0 || s="sudo -n"; exec $s sh -c "$0" "$s"' ` +
	`'read -r script && eval "$(printf %s "$script" | base64 -d)"'`

// The markers separate a script's output from that of banners and shell start-up files.
const (
	beginMarker = "\n--naradctl-plane begin--\n"
	endMarker   = "\n--naradctl-plane end--\n"
)

// maxOutput bounds what is captured of a script's output.
const maxOutput = 64 << 20

// remote runs scripts on one host with the system's ssh.
type remote struct {
	destination string
	// hostname is the host that destination resolves to in the user's ssh configuration.
	hostname string
	options  []string
	// shared means that all scripts use a single connection owned by this run. The user then authenticates only once.
	shared bool
}

// newRemote reads the user's ssh configuration for a destination. socket is a path for the shared connection.
func newRemote(ctx context.Context, destination, socket string) (*remote, error) {
	r := &remote{destination: destination, options: []string{
		"-T", "-o", "RemoteCommand=none", "-o", "ClearAllForwardings=yes",
		"-o", "ServerAliveInterval=10", "-o", "ServerAliveCountMax=3",
	}}
	ctx, cancel := context.WithTimeout(ctx, contactTimeout)
	defer cancel()
	var stdout, stderr output
	cmd := r.command(ctx, "-G", "--", destination)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := subprocess.Run(cmd); err != nil {
		return nil, cmdline.Errorf("run ssh: %s", lastLines(cmp.Or(strings.TrimSpace(stderr.String()), err.Error())))
	}
	settings := map[string]string{}
	for line := range strings.Lines(stdout.String()) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		settings[key] = value
	}
	r.hostname = settings["hostname"]
	if settings["connecttimeout"] == "none" {
		r.options = append(r.options, "-o", "ConnectTimeout=20")
	}
	if r.shared = settings["controlpath"] == ""; r.shared {
		r.options = append(r.options, "-o", "ControlMaster=auto", "-o", "ControlPersist=60", "-S", socket)
	}
	return r, nil
}

func (r *remote) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "ssh", append(r.options[:len(r.options):len(r.options)], args...)...)
	cmd.WaitDelay = time.Second // the shared connection or a jump host's ssh may keep the pipes open
	return cmd
}

// close ends the shared connection. If that fails, it expires.
func (r *remote) close(ctx context.Context) {
	if r.shared {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_ = r.command(ctx, "-O", "exit", "--", r.destination).Run()
	}
}

// run runs a script as root and returns its output. The script reads input, which may be nil.
func (r *remote) run(ctx context.Context, timeout time.Duration, script string, input io.Reader) (string, error) {
	return r.stream(ctx, timeout, script, input, io.Discard)
}

// stream is run, and also copies the raw output to watch as it arrives.
func (r *remote) stream(
	ctx context.Context, timeout time.Duration, script string, input io.Reader, watch io.Writer,
) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no result within %s", timeout))
	defer cancel()
	script = sh("export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin; umask 022; cd /; printf %%s %s; printf %%s %[1]s >&2\n",
		beginMarker) + "set -e\n" + script + sh("\nprintf %%s %s", endMarker)
	var stdout, stderr output
	cmd := r.command(ctx, "--", r.destination, bootstrap)
	// With cmd.Stdin, Run would wait for input to end even after ssh has failed.
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return "", err
	}
	go func() {
		defer stdin.Close()
		// A failed write shows as a missing end marker.
		_, err := fmt.Fprintln(stdin, base64.StdEncoding.EncodeToString([]byte(script)))
		if err == nil && input != nil {
			_, _ = io.Copy(stdin, input)
		}
	}()
	cmd.Stdout, cmd.Stderr = io.MultiWriter(&stdout, watch), &stderr
	err = subprocess.Run(cmd)
	_, result, began := strings.Cut(stdout.String(), beginMarker)
	if result, _, ended := strings.Cut(result, endMarker); ended {
		return result, nil
	}
	messages := stderr.String()
	if _, own, ok := strings.Cut(messages, beginMarker); ok {
		messages = own
	}
	messages = strings.TrimSpace(messages)
	cause := lastLines(cmp.Or(messages, fmt.Sprint(cmp.Or(err, errors.New("no output")))))
	if ctx.Err() != nil {
		if cause = cmdline.Sprintf("%v", context.Cause(ctx)); messages != "" {
			cause = cmdline.Sprintf("%s\n    | %s", cause, lastLines(messages))
		}
	}
	if !began {
		return "", cmdline.Errorf("cannot run commands as root: %s\n    setup needs SSH access as root or with "+
			"passwordless sudo; check the name, and try: ssh %s 'id; sudo -n id'", cause, r.destination)
	}
	return "", cause.Wrap(nil)
}

// sh formats a script. Every argument is quoted as one word.
func sh(format string, words ...string) string {
	args := make([]any, len(words))
	for i, word := range words {
		args[i] = cmdline.AlwaysQuote(word)
	}
	return fmt.Sprintf(format, args...)
}

// words quotes a list for a script.
func words(list ...string) (text string) {
	for _, word := range list {
		text += sh(" %s", word)
	}
	return text
}

// lastLines returns the end of a host's messages. A bar marks each further line as a quotation.
func lastLines(text string) cmdline.Message {
	lines := strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' })
	return cmdline.Join(lines[max(len(lines)-12, 0):], "\n    | ")
}

// output is a buffer that discards what exceeds maxOutput.
type output struct{ buffer bytes.Buffer }

func (o *output) Write(p []byte) (int, error) {
	o.buffer.Write(p[:min(len(p), maxOutput-o.buffer.Len())])
	return len(p), nil
}

func (o *output) String() string { return o.buffer.String() }
