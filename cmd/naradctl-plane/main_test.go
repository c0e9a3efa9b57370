package main

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// A panic or the watchdog's SIGABRT terminates a daemon with a signal, so that systemd restarts it.
func TestCrashedDaemonIsStartedAgain(t *testing.T) {
	if dir := os.Getenv("CRASH_DIR"); dir != "" {
		go func() {
			_, _ = io.ReadAll(os.Stdin)
			panic("on purpose")
		}()
		os.Args = []string{"naradctl-plane", "controller", "--listen", "127.0.0.1:0", "--data-dir", dir}
		main()
	}
	for _, how := range []string{"panic", "watchdog"} {
		cmd := exec.Command(os.Args[0], "-test.run=^TestCrashedDaemonIsStartedAgain$")
		cmd.Env = append(os.Environ(), "CRASH_DIR="+t.TempDir())
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		in, err := cmd.StdinPipe()
		must.OK(t, err)
		out, err := cmd.StdoutPipe()
		must.OK(t, err)
		must.OK(t, cmd.Start())
		if line, err := bufio.NewReader(out).ReadString('\n'); !strings.Contains(line, "listening") {
			t.Errorf("%s: the daemon said %q, %v", how, line, err)
		}
		if how == "watchdog" {
			err = cmd.Process.Signal(syscall.SIGABRT)
		} else {
			err = in.Close()
		}
		var ended *exec.ExitError
		if err = errors.Join(err, cmd.Wait()); !errors.As(err, &ended) || !ended.Sys().(syscall.WaitStatus).Signaled() {
			t.Errorf("%s: ended with %v, want a signal\n%s", how, err, stderr.String())
		}
		if !strings.Contains(stderr.String(), "goroutine ") {
			t.Errorf("%s: nothing says where it was:\n%s", how, stderr.String())
		}
	}
}
