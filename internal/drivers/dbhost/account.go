package dbhost

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
	"github.com/naradctl/naradctl-plane/internal/host/users"
)

// Account is an operating system user.
type Account struct {
	Name     string
	uid, gid int
	groups   []uint32
	home     string
}

// Self returns the agent's own account.
func Self() Account { return Account{uid: os.Geteuid(), gid: os.Getegid()} }

// Lookup returns the named account, if the agent can act as that user.
func Lookup(name string) (Account, error) {
	u, err := users.ByName(name)
	if err != nil {
		return Account{}, fmt.Errorf("user %s does not exist on this host: install the database's package, "+
			"or run useradd --system %s", name, name)
	}
	return accountOf(u)
}

func lookupID(uid string) (Account, error) {
	u, err := users.ByID(uid)
	if err != nil {
		return Account{}, fmt.Errorf("the database's user %s needs an entry in /etc/passwd or a name service: %w", uid,
			err)
	}
	return accountOf(u)
}

func accountOf(u *user.User) (Account, error) {
	a := Account{Name: u.Username, home: u.HomeDir}
	if _, err := fmt.Sscan(u.Uid+" "+u.Gid, &a.uid, &a.gid); err != nil {
		return a, fmt.Errorf("user %s: %w", a.Name, err)
	}
	if !a.isSelf() && os.Geteuid() != 0 {
		return a, fmt.Errorf("the database belongs to user %s: run the agent as root or as that user", a.Name)
	}
	groups, err := users.GroupIDs(u)
	for _, group := range groups {
		if gid, err := strconv.ParseUint(group, 10, 32); err == nil {
			a.groups = append(a.groups, uint32(gid))
		}
	}
	return a, err
}

// Owner returns the account that owns a file. It does not follow a symbolic link.
func Owner(path string) (Account, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return Account{}, err
	}
	return lookupID(fmt.Sprint(info.Sys().(*syscall.Stat_t).Uid))
}

// NewAccount returns the account for new instances: the configured user, or else the agent's own unless that is root,
// or else the first of the usual users that exists.
func (h Host) NewAccount(usual ...string) (Account, error) {
	if h.User != "" {
		return Lookup(h.User)
	}
	if os.Geteuid() != 0 {
		return lookupID(strconv.Itoa(os.Geteuid()))
	}
	var first error
	for _, name := range usual {
		a, err := Lookup(name)
		if err == nil {
			return a, nil
		}
		first = cmp.Or(first, err)
	}
	return Account{}, first
}

func (a Account) isSelf() bool { return a.uid == os.Geteuid() }

// Do calls fn with the account's permissions. They do not extend to goroutines that fn starts.
func (a Account) Do(fn func() error) error {
	if a.isSelf() {
		return fn()
	}
	return a.impersonate(fn)
}

// Dial connects as the account, which satisfies peer authentication on a Unix socket.
func (a Account) Dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = a.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// command prepares a program in its own session. It inherits nothing from the agent's environment except PATH.
func (a Account) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := subprocess.Command(ctx, program, args...)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + a.home, "USER=" + a.Name}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if !a.isSelf() {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(a.uid), Gid: uint32(a.gid), Groups: a.groups}
	}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 5 * time.Second
	return cmd
}

// Run runs a program as the account and returns its standard output. The program ends with ctx or with the agent.
func (a Account) Run(ctx context.Context, program string, args ...string) (string, error) {
	return a.RunWith(ctx, nil, program, args...)
}

// RunWith is Run with a standard input.
func (a Account) RunWith(ctx context.Context, input io.Reader, program string, args ...string) (string, error) {
	cmd := a.command(ctx, program, args...)
	cmd.Stdin = input
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := subprocess.Run(cmd); err != nil {
		output := lastLines(stdout.String() + stderr.String())
		return "", fmt.Errorf("%s: %w: %s", filepath.Base(program), cmp.Or(ctx.Err(), err), output)
	}
	return strings.TrimSpace(stdout.String()), nil
}

// lastLines condenses a program's output for an error message.
func lastLines(output string) string {
	const maxLines, maxBytes = 4, 1 << 10
	var lines []string
	for line := range strings.Lines(output) {
		line = strings.TrimSpace(line)
		// Redis echoes a rejected directive. Its arguments may be secret.
		if directive, ok := strings.CutPrefix(line, ">>> '"); ok {
			line, _, _ = strings.Cut(directive, " ")
		}
		if line != "" {
			lines = append(lines, line)
		}
	}
	text := strings.Join(lines[max(0, len(lines)-maxLines):], "; ")
	return strings.ToValidUTF8(text[max(0, len(text)-maxBytes):], "?")
}
