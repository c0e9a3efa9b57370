package tunnel

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
)

// Command is the subcommand that runs Relay.
const Command = "relay"

const (
	// loginTimeout bounds a login, including its prompts.
	loginTimeout = 2 * time.Minute
	// exitTimeout is how long ssh has to exit before it is signalled.
	exitTimeout = time.Second
	// maxNoise bounds the output of banners and of shell start-up files.
	maxNoise = 1 << 20
)

// destination matches a safe [user@]host. The pattern excludes text that ssh could take as an option or expand in a
// ProxyCommand.
var destination = regexp.MustCompile(`^(\w[\w.@+-]*@)?[\w:][\w.:-]*$`)

// CheckDestination returns an error unless name is a safe argument for ssh, and needs no quotes in a shell.
func CheckDestination(name string) error {
	if !destination.MatchString(name) {
		return fmt.Errorf("%q is not [USER@]HOST; set ports and other options in ~/.ssh/config", name)
	}
	return nil
}

// session is a running ssh.
type session struct {
	gateway string
	client  *http.ClientConn
	pipes   *pipeConn
	// terminate signals ssh, and exited is closed once it has ended.
	terminate context.CancelFunc
	exited    chan struct{}
}

// connect starts the relay on a gateway.
func connect(ctx context.Context, gateway string) (*session, error) {
	if err := CheckDestination(gateway); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	args := append(connectTimeout(ctx, gateway), "-T", "-o", "RemoteCommand=none", "-o", "ClearAllForwardings=yes",
		"-o", "ServerAliveInterval=10", "--", gateway, "naradctl-plane "+Command)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	var failure error
	var messages tail
	s := &session{gateway: gateway, exited: make(chan struct{})}
	process, terminate := context.WithCancel(context.Background())
	s.terminate = terminate
	cmd := exec.CommandContext(process, "ssh", args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // lets it restore the terminal
	cmd.WaitDelay = exitTimeout                                              // a shared connection keeps stderr open
	near, far, err := socketPair()
	if err != nil {
		terminate()
		return nil, err
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = far, far, &messages
	reader := bufio.NewReader(near)
	s.pipes = newPipeConn(reader, near, near)
	go func() {
		defer close(s.exited)
		failure = subprocess.Run(cmd)
		_, _ = far.Close(), near.Close() // ends the reads
	}()
	stop := context.AfterFunc(ctx, terminate)
	if err = skipNoise(reader); stop() && err == nil {
		if s.client, err = newClient(ctx, s.pipes); err == nil {
			return s, nil
		}
	}
	s.close()
	return nil, loginError(messages.text, cmp.Or(ctx.Err(), failure, err))
}

// connectTimeout returns the option that limits the wait for a gateway which is down, unless the user has set one.
func connectTimeout(ctx context.Context, gateway string) []string {
	settings, _ := exec.CommandContext(ctx, "ssh", "-G", "--", gateway).Output() // the login reports any failure
	has := func(text string) bool { return bytes.Contains(settings, []byte("\n"+text)) }
	switch {
	case !has("connecttimeout none"):
		return nil
	case (has("proxyjump ") || has("proxycommand ")) && hasTerminal():
		return []string{"-o", "ConnectTimeout=20"} // it includes the prompts of the jump host
	}
	return []string{"-o", "ConnectTimeout=5"}
}

func hasTerminal() bool {
	tty, err := os.Open("/dev/tty")
	return err == nil && tty.Close() == nil
}

// skipNoise reads up to the end of the relay's greeting.
func skipNoise(r io.ByteReader) error {
	var seen []byte
	for !bytes.HasSuffix(seen, []byte(greeting)) {
		b, err := r.ReadByte()
		if err != nil {
			return err
		}
		if seen = append(seen, b); len(seen) > maxNoise {
			return errors.New("the login prints too much")
		}
	}
	return nil
}

// loginError returns the last messages of ssh as one line, or else the cause.
func loginError(messages []byte, cause error) error {
	if bytes.Contains(messages, []byte(`unknown command "`+Command+`"`)) {
		return errors.New("its naradctl-plane is too old to relay connections: upgrade it to 0.6 or later")
	}
	lines := strings.FieldsFunc(string(messages), func(r rune) bool { return r < ' ' })
	if len(lines) == 0 {
		return cause
	}
	return errors.New(strings.Join(lines[max(len(lines)-3, 0):], " "))
}

// wait returns once the session has failed or ctx has ended, and ssh has exited.
func (s *session) wait(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-s.pipes.closed:
	}
	_ = s.client.Close() // it may have failed already
	s.close()
}

// close ends the relay's input, upon which it and ssh exit.
func (s *session) close() {
	_ = s.pipes.Close() // it may be closed already
	defer s.terminate()
	defer time.AfterFunc(exitTimeout, s.terminate).Stop()
	<-s.exited
}

// tail keeps the end of what is written to it.
type tail struct{ text []byte }

func (t *tail) Write(p []byte) (int, error) {
	t.text = append(t.text, p...)
	t.text = t.text[max(len(t.text)-4096, 0):]
	return len(p), nil
}
