// Package stores has stores as they are on the hosts of a cluster: real servers behind the drivers that ship, and
// clients that speak the servers' own protocols. Several hosts fit on one machine. Without systemd, the examples'
// commands start and end servers by pid files.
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

// Store is one store on one host. Stop ends what serves it.
type Store interface {
	// Driver is the address of its driver, as an agent's configuration has it.
	Driver() string
	// Dial connects to the server of a partition, such as "tenants/3".
	Dial(ctx context.Context, partition string) (Conn, error)
	Stop() error
}

// Conn is a client's connection. After an error close it.
type Conn interface {
	// Write adds a number, and returns when the server says that it is on disk.
	Write(ctx context.Context, n int) error
	// Read returns all numbers.
	Read(ctx context.Context) ([]int, error)
	Close() error
}

// Filler is a connection to a store that may be large.
type Filler interface {
	// Fill adds data beside the numbers.
	Fill(ctx context.Context, mib int) error
}

// ErrRefused says that a server answered, and did not write.
var ErrRefused = errors.New("the server refuses")

// Kinds are the stores whose drivers ship. Each is made in a directory of its own with a short name.
var Kinds = map[string]func(Examples, string) (Store, error){
	"redis": NewRedis, "postgresql": NewPostgreSQL, "tenants": NewTenants,
}

// ShortDir is a test's directory whose sockets have names that are short enough, and that a store's user can reach.
func ShortDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "s")
	if err = errors.Join(err, os.Chmod(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// Examples is where the drivers that ship are.
type Examples string

// without writes an example's commands to a file in dir, with others for start and stop, and returns the driver's
// address.
func (e Examples) without(dir, name, start, stop string) (string, error) {
	text, err := os.ReadFile(filepath.Join(string(e), name))
	if err != nil {
		return "", err
	}
	if strings.Contains(string(text), debianPostgreSQL) {
		installed, err := postgresql()
		if err != nil {
			return "", err
		}
		// Clients here run as somebody else than the database's user. Nobody else can reach the socket.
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

// endAll ends the servers whose pid files match, as far as they are those that use dir, and waits for it.
func endAll(dir, pattern string, signal syscall.Signal) error {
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

// as is a command's beginning that makes it run as a store's user, where there is a choice.
func as(user string) string {
	if os.Geteuid() != 0 {
		return ""
	}
	return fmt.Sprintf("setpriv --reuid %s --regid %s --init-groups ", user, user)
}

// private makes a directory for sockets that a store's user, and root, can reach. Its name should be short.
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
