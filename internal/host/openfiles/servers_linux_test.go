package openfiles

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// run starts a program and waits until ready returns true.
func run(t *testing.T, dir string, ready func() bool, program string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	must.OK(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(time.Minute); !ready(); <-tick.C {
		if time.Now().After(end) {
			t.Fatalf("%s does not come up", program)
		}
	}
	return cmd
}

// Servers finds listening processes, with or without open files, and ignores an idle process in the directory.
func TestServersOfADirectory(t *testing.T) {
	need.Programs(t, "redis-server", "redis-cli")
	dir, away := t.TempDir(), t.TempDir()
	socket := filepath.Join(away, "s")
	answers := func() bool { return exec.Command("redis-cli", "-e", "-s", socket, "ping").Run() == nil }
	serves := func(want int) Process {
		t.Helper()
		p, err := Servers(dir)
		if want == 0 && len(p) == 0 && err == nil {
			return Process{}
		}
		if len(p) != 1 || p[0].PID != want || err != nil || !p[0].Runs() {
			t.Fatalf("got %v, %v, want process %d", p, err, want)
		}
		return p[0]
	}
	run(t, dir, func() bool { p, _ := Processes(dir); return len(p) == 1 }, "sleep", "60")
	serves(0)

	// A Redis that keeps everything in memory has no file open.
	redis := run(t, away, answers, "redis-server", "--port", "0", "--unixsocket", socket, "--save", "", "--dir", dir)
	p := serves(redis.Process.Pid)
	must.OK(t, redis.Process.Kill())
	// The process has not been reaped, so it remains as a zombie with the same PID.
	for end := time.Now().Add(time.Minute); p.Runs() && time.Now().Before(end); {
		<-time.After(10 * time.Millisecond)
	}
	if p.Runs() {
		t.Error("a process that was killed counts as running")
	}
	serves(0)

	// A server with another working directory is found by its command line.
	other := run(t, away, func() bool { p, _ := Servers(dir); return len(p) > 0 }, "python3", "-m", "http.server", "0",
		"--bind", "127.0.0.1", "--directory="+dir)
	serves(other.Process.Pid)

	f, err := os.Create(filepath.Join(dir, "data"))
	must.OK(t, err)
	defer f.Close()
	serves(other.Process.Pid)
	_ = other.Process.Kill()
	_ = other.Wait()
	serves(os.Getpid())
}

func TestADirectoryThatIsGoneHasNoServers(t *testing.T) {
	if p, err := Servers(filepath.Join(t.TempDir(), "x")); err == nil {
		t.Errorf("got %v, want an error", p)
	}
}

// The kernel shows a process as a zombie once its main thread has exited, although other threads still use its files.
func TestProcessRunsUntilItsLastThreadExits(t *testing.T) {
	need.Programs(t, "python3")
	const script = `import ctypes, os, signal, threading
os.symlink("/proc/%d/stat" % os.getpid(), "stat")
threading.Thread(target=signal.pause).start()
ctypes.CDLL(None).pthread_exit(None)`
	dir := t.TempDir()
	cmd := run(t, dir, func() bool {
		stat, _ := os.ReadFile(filepath.Join(dir, "stat"))
		return strings.Contains(string(stat), ") Z ")
	}, "python3", "-c", script)
	if !describeProcess(cmd.Process.Pid).Runs() {
		t.Error("a process with a live thread counts as exited")
	}
}
