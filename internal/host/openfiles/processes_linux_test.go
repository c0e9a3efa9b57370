package openfiles

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestUnits(t *testing.T) {
	for line, want := range map[string]string{
		"0::/system.slice/redis-server.service\n":                              "redis-server.service",
		"12:cpu:/x\n0::/system.slice/system-a.slice/a@1.service\n":             "a@1.service",
		"0::/user.slice/user-0.slice/user@0.service/app.slice/run-1.service\n": "",
		"0::/system.slice/docker-12.scope\n":                                   "",
		"0::/\n":                                                               "",
	} {
		dir := t.TempDir()
		must.OK(t, os.WriteFile(filepath.Join(dir, "cgroup"), []byte(line), 0o600))
		if got := unit(dir); got != want {
			t.Errorf("%q is of %q, want %q", line, got, want)
		}
	}
}

// A process whose working directory is dir counts as using it, even without an open file.
func TestAProcessThatWorksInADirectory(t *testing.T) {
	dir := t.TempDir()
	if p, err := Processes(dir); len(p) > 0 || err != nil {
		t.Fatalf("got %v, %v", p, err)
	}
	cmd := exec.Command("cat")
	cmd.Dir = dir
	in, err := cmd.StdinPipe()
	must.OK(t, err)
	must.OK(t, cmd.Start())
	p, err := Processes(dir)
	if len(p) != 1 || p[0].PID != cmd.Process.Pid || p[0].Name != "cat" {
		t.Errorf("got %v, %v", p, err)
	}
	_ = in.Close()
	_ = cmd.Wait()
}
