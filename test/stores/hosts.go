// Package stores runs real database servers behind the shipped drivers, with clients that speak the servers' protocols.
// Several hosts can share one machine. The example drivers' systemd commands are replaced with ones that use pid files.
package stores

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
)

// Store is one store on one host. Stop stops its servers.
type Store interface {
	// Driver returns the driver's address for the agent's configuration.
	Driver() string
	// Dial connects to the server of a partition, such as "tenants/3".
	Dial(ctx context.Context, partition string) (Conn, error)
	Stop() error
}

// Conn is a client's connection. After an error close it.
type Conn interface {
	// Write adds a number and returns once the server reports it as durable.
	Write(ctx context.Context, n int) error
	// Read returns all numbers.
	Read(ctx context.Context) ([]int, error)
	Close() error
}

// Filler is a Conn that can add bulk data.
type Filler interface {
	// Fill adds mib MiB of data that Read does not return.
	Fill(ctx context.Context, mib int) error
}

// ErrRefused means that a server answered but refused the write.
var ErrRefused = errors.New("the server refuses")

// Kinds maps each example driver to its constructor, which needs a private directory with a short path.
var Kinds = map[string]func(Examples, string) (Store, error){
	"redis": NewRedis, "postgresql": NewPostgreSQL, "tenants": NewTenants,
}

// ShortDir returns a temporary directory whose path is short enough for Unix sockets, and that a database's user can
// reach.
func ShortDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "s")
	if err = errors.Join(err, os.Chmod(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// Examples is the directory of the example drivers.
type Examples string

// withCommands copies an example driver to dir with its start and stop commands replaced, and returns the driver's
// address.
func (e Examples) withCommands(dir, name, start, stop string) (string, error) {
	text, err := os.ReadFile(filepath.Join(string(e), name))
	if err != nil {
		return "", err
	}
	if strings.Contains(string(text), debianPostgreSQL) {
		installed, err := postgresql()
		if err != nil {
			return "", err
		}
		// Clients do not run as the database's user, so peer authentication would fail. The socket is private.
		text = []byte(strings.NewReplacer(debianPostgreSQL, installed,
			"--auth peer", "--auth trust").Replace(string(text)))
	}
	text = []byte(strings.ReplaceAll(string(text), "/run/redis-{topic}-{index}/redis.sock",
		dir+"/{topic}-{index}.sock"))
	var commands map[string]any
	if err := yaml.Unmarshal(text, &commands); err != nil {
		return "", err
	}
	commands["start"], commands["stop"] = start, stop
	if text, err = yaml.Marshal(commands); err != nil {
		return "", err
	}
	path := filepath.Join(dir, name)
	return "exec:" + path, os.WriteFile(path, text, 0o600)
}

// stopServers signals the servers whose pid files match pattern and that use dir, and waits until they exit.
func stopServers(dir, pattern string, signal syscall.Signal) error {
	files, err := filepath.Glob(filepath.Join(dir, pattern))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		first, _, _ := strings.Cut(string(text), "\n")
		pid, _ := strconv.Atoi(strings.TrimSpace(first))
		uses := func() bool {
			command, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			return err == nil && strings.Contains(string(command), dir)
		}
		for end := time.Now().Add(10 * time.Second); pid > 0 && uses(); time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				return errors.Join(err, fmt.Errorf("process %d of %s does not end", pid, file))
			}
			if err := syscall.Kill(pid, signal); err != nil && !errors.Is(err, syscall.ESRCH) {
				return err
			}
		}
	}
	return err
}

func numbers(texts []string) ([]int, error) {
	out := make([]int, 0, len(texts))
	for _, text := range texts {
		n, err := strconv.Atoi(text)
		if err != nil {
			return nil, err
		}
		out = append(out, n)
	}
	return out, nil
}

// as returns a command prefix that switches to user, or "" without root.
func as(user string) string {
	if os.Geteuid() != 0 {
		return ""
	}
	return fmt.Sprintf("setpriv --reuid %s --regid %s --init-groups ", user, user)
}

// private creates a socket directory that only user and root can reach. Its path should be short.
func private(dir, user string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil || os.Geteuid() != 0 {
		return err
	}
	uid, gid, err := ids(user)
	if err != nil {
		return err
	}
	return os.Chown(dir, uid, gid)
}
