package redis

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// runningProcess stands in for a server that nothing talks to.
func runningProcess(t *testing.T) (process dbhost.Process) {
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	cmd.Dir = t.TempDir()
	must.OK(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
	eventually.Holds(t, "the process has started", func() bool {
		process, _, _ = dbhost.Program{Names: []string{"sleep"}}.Find(cmd.Dir)
		return process.PID != 0
	})
	return process
}

func TestALossLastsUntilAnotherDirectoryTakesThePath(t *testing.T) {
	d, p := New(dbhost.Host{}), driver.Partition{Name: "db/0", Directory: filepath.Join(t.TempDir(), "db")}
	s := d.newServer(p)
	s.account, s.Settings = dbhost.Self(), settings{"save": "60 1", "dbfilename": "dump.rdb", "appenddirname": "aof"}
	s.process = runningProcess(t)
	step := func(what string, want bool, err error) {
		t.Helper()
		must.OK(t, err)
		if got := d.LostFiles(p); got != want {
			t.Fatalf("%s: LostFiles is %t", what, got)
		}
	}
	must.OK(t, os.Mkdir(p.Directory, 0o700))
	step("before the first snapshot", false, s.save())
	must.OK(t, os.Rename(p.Directory, p.Directory+".disk"))
	step("unmounted", true, os.Mkdir(p.Directory, 0o700))
	step("the state was written again", true, s.save())
	must.OK(t, os.Rename(p.Directory, p.Directory+".mountpoint"))
	step("mounted again", false, os.Rename(p.Directory+".disk", p.Directory))
}
