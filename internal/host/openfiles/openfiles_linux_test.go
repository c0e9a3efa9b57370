package openfiles

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// TestMain doubles as the child process of hold. With HOLD=how:path, it opens the file, prints "ready" and waits for
// its standard input to close.
func TestMain(m *testing.M) {
	how, path, ok := strings.Cut(os.Getenv("HOLD"), ":")
	if !ok {
		os.Exit(m.Run())
	}
	flags := os.O_RDWR
	if how == "read" {
		flags = os.O_RDONLY
	}
	f, err := os.OpenFile(path, flags, 0)
	if err != nil {
		panic(err)
	}
	if how == "map" {
		if _, err := syscall.Mmap(int(f.Fd()), 0, 1, syscall.PROT_READ|syscall.PROT_WRITE,
			syscall.MAP_SHARED); err != nil {
			panic(err)
		}
		if err := f.Close(); err != nil {
			panic(err)
		}
	}
	os.Stdout.WriteString("ready\n")
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// hold keeps a file open or mapped in a child process until end is called.
func hold(t *testing.T, how, path string) (pid int, end func()) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "HOLD="+how+":"+path)
	in, err := cmd.StdinPipe()
	must.OK(t, err)
	out, err := cmd.StdoutPipe()
	must.OK(t, err)
	must.OK(t, cmd.Start())
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	return cmd.Process.Pid, func() {
		_ = in.Close()
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
	}
}

func TestWritersFindsOpenAndMappedFiles(t *testing.T) {
	for _, tc := range []struct {
		how            string
		counts, mapped bool
	}{{"write", true, false}, {"map", true, true}, {"read", false, false}} {
		t.Run(tc.how, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, "base", "1")
			must.OK(t, os.Mkdir(filepath.Dir(path), 0o700))
			must.OK(t, os.WriteFile(path, []byte("x"), 0o600))
			pid, end := hold(t, tc.how, path)
			uses, err := Writers(dir, nil)
			must.OK(t, err)
			if tc.counts != (len(uses) == 1) {
				t.Fatalf("got %v", uses)
			}
			if tc.counts && (uses[0].PID != pid || uses[0].File != "base/1" || uses[0].Mapped != tc.mapped ||
				!strings.Contains(uses[0].Process, "openfiles")) {
				t.Errorf("got %v, want process %d", uses, pid)
			}
			if uses, err := Writers(dir, func(path string, isDir bool) bool {
				return isDir && path == "base"
			}); err != nil || len(uses) > 0 {
				t.Errorf("what is no part of the data counts: %v, %v", uses, err)
			}
			end()
			if uses, err := Writers(dir, nil); err != nil || len(uses) > 0 {
				t.Errorf("after the process has ended: %v, %v", uses, err)
			}
		})
	}
}

// Without leases, a process that cannot be inspected is an error, because it might be a writer.
func TestHiddenProcessIsAnErrorWithoutLeases(t *testing.T) {
	proc, dir := t.TempDir(), t.TempDir()
	must.OK(t, os.WriteFile(filepath.Join(dir, "data"), nil, 0o600))
	// Make "fd" a plain file, which even root cannot list.
	must.OK(t, os.Mkdir(filepath.Join(proc, "17"), 0o700))
	must.OK(t, os.WriteFile(filepath.Join(proc, "17", "fd"), nil, 0o600))
	if uses, err := writers(proc, dir, nil, noLease); err == nil {
		t.Errorf("got %v and no error", uses)
	}
	// With leases, hidden processes do not affect the answer.
	if uses, err := writers(proc, dir, nil, leased); err != nil || len(uses) > 0 {
		t.Errorf("a free file: %v, %v", uses, err)
	}
	pid, end := hold(t, "write", filepath.Join(dir, "data"))
	defer end()
	if uses, err := writers(proc, dir, nil, leased); err != nil || len(uses) != 1 || uses[0].PID != 0 {
		t.Errorf("a file that hidden process %d writes: %v, %v", pid, uses, err)
	}
}

func noLease(*fstree.Dir, string) (free, known bool, err error) { return false, false, nil }
