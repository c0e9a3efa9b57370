package execdriver

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// redisPage returns the Redis driver shown in docs/stores.md, configured with a free port.
func redisPage(t *testing.T) (d *Driver, cli func(args ...string) string) {
	t.Helper()
	need.Programs(t, "redis-server", "redis-cli")
	page, err := os.ReadFile("../../../docs/stores.md")
	must.OK(t, err)
	_, text, _ := strings.Cut(string(page), "double quotes.\n\n```yaml\n")
	text, _, _ = strings.Cut(text, "```")
	var c Commands
	must.OK(t, yaml.Unmarshal([]byte(text), &c))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	port := fmt.Sprint(ln.Addr().(*net.TCPAddr).Port)
	_ = ln.Close()
	t.Setenv("REDIS_PORT", port)
	if d, err = New(c); err != nil {
		t.Fatal(err)
	}
	cli = func(args ...string) string {
		out, _ := exec.Command("redis-cli", append([]string{"-e", "-p", port}, args...)...).CombinedOutput()
		return strings.TrimSpace(string(out))
	}
	t.Cleanup(func() { cli("shutdown", "nosave") })
	return d, cli
}

// Another Redis already holds the partition's port. Open must fail although that server answers the start command's
// ping, and Close must not stop it.
func TestUnrelatedServiceOnThePortIsNotAdopted(t *testing.T) {
	d, cli := redisPage(t)
	first := driver.Partition{Name: "a/0", Directory: filepath.Join(t.TempDir(), "first")}
	second := driver.Partition{Name: "b/0", Directory: filepath.Join(t.TempDir(), "second")}
	must.OK(t, d.Open(within(t, time.Minute), first, true))
	cli("set", "a", "1")
	begun := time.Now()
	if err := d.Open(within(t, time.Minute), second, true); err == nil ||
		!strings.Contains(err.Error(), "no process uses "+second.Directory) {
		t.Errorf("got %v", err)
	}
	if took := time.Since(begun); took > 2*startWait {
		t.Errorf("that took %s", took)
	}
	if err := d.Close(within(t, time.Minute), second); err != nil {
		t.Error(err)
	}
	if got := cli("get", "a"); got != "1" {
		t.Errorf("the first Redis says %q", got)
	}
	for range 2 {
		if err := d.Close(within(t, time.Minute), first); err != nil || cli("ping") == "PONG" {
			t.Errorf("it is closed: %v, and says %q", err, cli("ping"))
		}
	}
}

// Open waits for a service that comes up after the start command has returned.
func TestOpenWaitsForASlowService(t *testing.T) {
	need.Programs(t, "redis-server", "redis-cli")
	dir, socket := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "s")
	d := made(t, Commands{
		Version: "echo 7", Stop: "redis-cli -s " + socket + " shutdown nosave",
		Start: `(sleep 1; exec redis-server --port 0 --unixsocket ` + socket + ` --save "" --dir "{directory}") >/dev/null 2>&1 &`,
	})
	p := driver.Partition{Name: "a/0", Directory: dir}
	if err := d.Open(within(t, time.Minute), p, true); err != nil {
		t.Error(err)
	}
	if out, err := exec.Command("redis-cli", "-e", "-s", socket, "ping").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	if err := d.Close(within(t, time.Minute), p); err != nil {
		t.Error(err)
	}
}
