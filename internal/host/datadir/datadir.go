// Package datadir locks a daemon's data directory to one process, and binds the directory permanently to one kind of
// daemon. The package also replaces files atomically, without interpreting the contents.
package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Kind is the kind of daemon that owns a directory.
type Kind string

// The values of Kind.
const (
	Controller Kind = "controller"
	Agent      Kind = "agent"
)

// LockFile is the name of the lock file. It names its last holder, which is used only in messages.
const LockFile = "LOCK"

// contents lists the entries that identify a directory of each kind. A directory with none of them is new.
var contents = map[Kind][]string{
	Controller: {"store-id", "bootstrap", "log-created", "wal", "etcd-member", "state", "state.restoring"},
	Agent:      {"agentdb", "store"},
}

var (
	// ErrInUse means that another process holds the directory's lock.
	ErrInUse = errors.New("is in use by another process")
	// ErrOtherKind means that the directory belongs to the other kind of daemon.
	ErrOtherKind = errors.New("is another daemon's")
)

// Lock is a held lock on a data directory.
type Lock struct{ file *os.File }

// Close releases the lock.
func (l *Lock) Close() error { return l.file.Close() }

// Acquire locks an existing directory for the daemon with the given kind and name.
//
// It takes both an flock and an fcntl lock, because older releases use only one: flock in controllers and fcntl in
// agents.
func Acquire(dir string, kind Kind, name string) (*Lock, error) {
	file, err := os.OpenFile(filepath.Join(dir, LockFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the lock of the data directory: %w", err)
	}
	if err := lock(file); err != nil {
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
			err = fmt.Errorf("%s %w, %s: stop that process, or give this %s another data_dir",
				dir, ErrInUse, holder(dir), kind)
		} else {
			err = fmt.Errorf("lock data directory %s: %w", dir, err)
		}
		return nil, errors.Join(err, file.Close())
	}
	if err := checkKind(dir, kind); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	// The text is only informational, so errors are ignored. It starts with the PID, which older releases print as "pid
	// …".
	if err := file.Truncate(0); err == nil {
		_, _ = file.WriteAt(fmt.Appendf(nil, "%d %s %s\n", os.Getpid(), kind, name), 0)
	}
	return &Lock{file}, nil
}

func lock(file *os.File) error {
	if err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return err
	}
	return unix.FcntlFlock(file.Fd(), setLock, &unix.Flock_t{Type: unix.F_WRLCK})
}

// checkKind refuses a directory of the other kind. A directory that both kinds have used goes to the controller,
// because an agent's files are easy to move.
func checkKind(dir string, kind Kind) error {
	if kind == Controller {
		if len(found(dir, Controller)) > 0 || len(found(dir, Agent)) == 0 {
			return nil
		}
		return fmt.Errorf("%s %w: %s has it; give this controller another data_dir",
			dir, ErrOtherKind, owner(dir, Agent))
	}
	theirs := found(dir, Controller)
	if len(theirs) == 0 {
		return nil
	}
	if own := found(dir, Agent); len(own) > 0 {
		return fmt.Errorf("%s %w, too: it holds %s of a controller; stop both, "+
			"move %s into a directory of their own, and start this agent with that data_dir",
			dir, ErrOtherKind, strings.Join(theirs, ", "), strings.Join(own, " and "))
	}
	return fmt.Errorf("%s %w: %s has it; give this agent another data_dir", dir, ErrOtherKind, owner(dir, Controller))
}

// found returns the entries of contents[kind] that exist in dir.
func found(dir string, kind Kind) (out []string) {
	for _, name := range contents[kind] {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			out = append(out, name)
		}
	}
	return out
}

// Owner describes the daemon that a directory belongs to, whether or not it is running. It returns "" if there is none.
func Owner(dir string) string {
	for _, kind := range []Kind{Controller, Agent} {
		if len(found(dir, kind)) > 0 {
			return owner(dir, kind)
		}
	}
	return ""
}

// IsController reports whether a controller has used dir. Unlike Owner, it can be asked of any directory: it does not
// rely on names that other programs use too.
func IsController(dir string) bool {
	has := func(name string) bool {
		info, err := os.Lstat(filepath.Join(dir, name))
		return err == nil && info.Mode().IsRegular()
	}
	return has(LockFile) && (has("store-id") || has("etcd-member"))
}

// owner describes the directory's daemon of the given kind, by name if the lock file records it.
func owner(dir string, kind Kind) string {
	if _, who := lastHolder(dir); strings.HasPrefix(who, string(kind)+" ") {
		return who
	}
	if kind == Agent {
		return "an agent"
	}
	return "a controller"
}

// holder describes the process that holds the lock.
func holder(dir string) string {
	pid, who := lastHolder(dir)
	if who == "" {
		who = Owner(dir) // older releases do not record their name
	}
	if who == "" {
		who = "a daemon"
	}
	if pid != 0 {
		who += fmt.Sprintf(" (pid %d)", pid)
	}
	return who
}

// lastHolder parses the lock file. who is empty if an older release wrote it.
func lastHolder(dir string) (pid int, who string) {
	text, _ := os.ReadFile(filepath.Join(dir, LockFile))
	first, who, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
	pid, _ = strconv.Atoi(first)
	return pid, who
}
