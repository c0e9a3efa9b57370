package datadir

import (
	"bufio"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func acquire(t *testing.T, dir string, kind Kind, name string) {
	t.Helper()
	l, err := Acquire(dir, kind, name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
}

func refused(t *testing.T, dir string, kind Kind, want error, texts ...string) {
	t.Helper()
	l, err := Acquire(dir, kind, "second")
	if err == nil {
		_ = l.Close()
	}
	if !errors.Is(err, want) {
		t.Fatalf("a second %s got %v, want %v", kind, err, want)
	}
	for _, text := range append(texts, dir) {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%q does not say %q", err, text)
		}
	}
}

func TestOneDaemonAtATime(t *testing.T) {
	for _, kind := range []Kind{Controller, Agent} {
		dir := t.TempDir()
		acquire(t, dir, kind, "first")
		for _, second := range []Kind{Controller, Agent} {
			refused(t, dir, second, ErrInUse, string(kind)+" first", "pid")
		}
	}
}

// Acquire detects the locks of older releases, whose controllers use only flock and whose agents use only fcntl.
func TestLocksOfOlderReleasesAreDetected(t *testing.T) {
	if how := os.Getenv("HOLD_WITH"); how != "" {
		hold(t, how, os.Getenv("HOLD_FILE"))
		return
	}
	for how, content := range map[string]string{"flock": "wal", "fcntl": "agentdb"} {
		dir := t.TempDir()
		if err := os.Mkdir(filepath.Join(dir, content), 0o700); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(os.Args[0], "-test.run=^TestLocksOfOlderReleasesAreDetected$")
		cmd.Env = append(os.Environ(), "HOLD_WITH="+how, "HOLD_FILE="+filepath.Join(dir, LockFile))
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(out).ReadString('\n'); err != nil || line != "held\n" {
			t.Fatalf("%s: %q, %v", how, line, err)
		}
		who := map[string]string{"flock": "a controller", "fcntl": "an agent"}[how]
		refused(t, dir, Controller, ErrInUse, who)
		refused(t, dir, Agent, ErrInUse, who)
		_ = in.Close()
		_ = cmd.Wait()
	}
}

func hold(t *testing.T, how, file string) {
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	if how == "flock" {
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	} else {
		err = unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Pid: int32(os.Getpid())})
	}
	if err != nil {
		t.Fatal(err)
	}
	_, _ = os.Stdout.WriteString("held\n")
	_, _ = os.Stdin.Read(make([]byte, 1))
	_ = f.Close()
}

func TestDirectoryKeepsItsKind(t *testing.T) {
	for kind, names := range contents {
		other := Agent
		if kind == Agent {
			other = Controller
		}
		for _, name := range names {
			dir := t.TempDir()
			if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
				t.Fatal(err)
			}
			refused(t, dir, other, ErrOtherKind, string(kind), "another data_dir")
			acquire(t, dir, kind, "first")
			if got := Owner(dir); got != string(kind)+" first" {
				t.Errorf("a directory with %s is %q's", name, got)
			}
		}
	}
}

// Older releases let a controller and an agent share a directory. The controller keeps it, and the agent's error
// explains how to move out.
func TestSharedDirectoryGoesToTheController(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"wal", "agentdb", "store"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	refused(t, dir, Agent, ErrOtherKind, "move agentdb and store")
	acquire(t, dir, Controller, "first")
}

func TestUnwritableDirectoryIsNotCalledInUse(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, LockFile), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Acquire(dir, Agent, "a"); errors.Is(err, ErrInUse) || !errors.Is(err, syscall.EISDIR) {
		t.Fatalf("got %v", err)
	}
}
