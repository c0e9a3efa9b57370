package stores

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestBuiltinRedisLeavesOtherServersAlone(t *testing.T) {
	a := startRedis(t)
	equal(t, "set", a.redis("set", "key", "ours"), "OK")
	blockers := func() []error { return a.driver.Extras().Tenancy.CheckNeighbors(a.ctx, a.p) }
	must.OK(t, errors.Join(blockers()...))
	must.OK(t, os.Mkdir(a.path("below"), 0o700))
	var sockets []string
	var pids []int
	for i, dir := range []string{a.p.Directory, a.path("below")} {
		socket := filepath.Join(a.Dir, fmt.Sprint(i, ".sock"))
		other := exec.Command("redis-server", "--dir", dir, "--dbfilename", "other.rdb",
			"--port", "0", "--unixsocket", socket, "--unixsocketperm", "777")
		must.OK(t, other.Start())
		t.Cleanup(func() { _, _ = other.Process.Kill(), other.Wait() })
		sockets, pids = append(sockets, socket), append(pids, other.Process.Pid)
	}
	othersAnswer := func() (err error) {
		for _, socket := range sockets {
			err = errors.Join(err, exec.Command("redis-cli", "-e", "-s", socket, "set", "key", "theirs").Run())
		}
		return err
	}
	a.until("the other servers answer", othersAnswer)

	// The second round finds only the other server in the directory.
	for range 2 {
		a.restartDriver()
		equal(t, "is another server", a.driver.Extras().IsOtherServer(a.p.Directory, pids[0]), true)
		equal(t, "blockers", len(blockers()), 2)
		must.OK(t, a.driver.Close(a.ctx, a.p))
		must.OK(t, othersAnswer())
	}
	a.open()
	equal(t, "get", a.redis("get", "key"), "ours")
	must.OK(t, othersAnswer())
}

func TestBuiltinRedisIgnoresServerWithDefaultFileNames(t *testing.T) {
	a := startRedis(t)
	equal(t, "set", a.redis("set", "key", "ours"), "OK")
	a.shutDown()
	socket := filepath.Join(a.Dir, "other.sock")
	// The other server loads the dump, so it must be the same release.
	other := exec.Command(a.Program("redis-server"), "--dir", a.p.Directory, "--save", "",
		"--port", "0", "--unixsocket", socket, "--unixsocketperm", "777")
	must.OK(t, other.Start())
	t.Cleanup(func() { _, _ = other.Process.Kill(), other.Wait() })
	answers := func() error { return exec.Command("redis-cli", "-e", "-s", socket, "set", "key", "theirs").Run() }
	a.until("the other server answers", answers)

	for range 2 {
		must.OK(t, a.driver.Close(a.ctx, a.p))
		must.OK(t, answers())
		a.restartDriver()
	}
	a.open()
	equal(t, "get", a.redis("get", "key"), "ours")
}

func TestBuiltinRedisCannotMoveAfterLeavingItsDirectory(t *testing.T) {
	a := startRedis(t, "enable-protected-configs yes")
	for blockers, dir := range []string{a.p.Directory, a.etc("")} {
		equal(t, "config set", a.redis("config", "set", "dir", dir), "OK")
		equal(t, "blockers", len(a.driver.Extras().Tenancy.CheckNeighbors(a.ctx, a.p)), blockers)
	}
	equal(t, "config set", a.redis("config", "set", "dir", a.p.Directory), "OK")
}

func TestBuiltinRedisIsFoundInACopyOfItsDirectory(t *testing.T) {
	a := startRedis(t, "enable-protected-configs yes")
	a.open()
	larger := a.etc("larger")
	must.OK(t, exec.Command("cp", "-a", a.p.Directory, larger).Run())
	equal(t, "config set", a.redis("config", "set", "dir", larger), "OK")
	equal(t, "blockers", len(a.driver.Extras().Tenancy.CheckNeighbors(a.ctx, a.p)), 1)
	find := func(managed bool) string {
		return must.Get(a.driver.Extras().FindRelocation(a.ctx, a.p, func(string) bool { return managed })).Dir
	}
	equal(t, "the directory", find(false), larger)
	a.restartDriver()
	equal(t, "the directory after a restart", find(false), larger)
	equal(t, "the directory of another partition", find(true), "")
	equal(t, "config set", a.redis("config", "set", "dir", a.p.Directory), "OK")
	equal(t, "the directory after its return", find(false), "")
}
