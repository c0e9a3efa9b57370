package stores

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

const examples = Examples("../../deploy/stores")

var program string

func TestMain(m *testing.M) { os.Exit(harness.Main(m, &program, nil)) }

// storeTest runs the command and returns what it printed.
func storeTest(t *testing.T, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	defer cancel()
	text, err := exec.CommandContext(ctx, program, append([]string{"store", "test"}, args...)...).CombinedOutput()
	t.Logf("%s", text)
	return string(text), err
}

// TestTenants runs "store test" on the Python example driver, including a kill and a restart.
func TestTenants(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	need.Programs(t, "python3")
	dir := ShortDir(t)
	clients := harness.FreeAddress()
	socket, pidfile := filepath.Join(dir, "driver.sock"), filepath.Join(dir, "pid")
	run := fmt.Sprintf("python3 ../../deploy/stores/tenants.py --listen %s --driver %s >%s/out 2>&1 & echo $! >%s",
		clients, socket, dir, pidfile)
	start := exec.Command("sh", "-c", run)
	must.OK(t, start.Run())
	t.Cleanup(func() { _ = exec.Command("sh", "-c", "kill $(cat "+pidfile+")").Run() })
	await(t, func() bool {
		c, err := net.Dial("unix", socket)
		if err == nil {
			c.Close()
		}
		return err == nil
	})
	out, err := storeTest(t, "unix:"+socket,
		"--write", "curl -sf -m 5 -d {key} http://"+clients+"/{partition}",
		"--read", "curl -sf -m 5 http://"+clients+"/{partition} | grep -qw {key}",
		"--restart", "kill -9 $(cat "+pidfile+"); "+run)
	if err != nil || strings.Contains(out, "not tried") {
		text, _ := os.ReadFile(filepath.Join(dir, "out"))
		t.Errorf("%v; the service said: %s", err, text)
	}
}

func await(t *testing.T, ready func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	err := harness.Poll(ctx, "it comes up", func() error {
		return harness.Check(ready(), "it does not")
	})
	must.OK(t, err)
}

// TestExamples runs "store test" on the exec examples, with the databases' own clients.
func TestExamples(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	need.Programs(t, "redis-server", "psql")
	for name, c := range map[string]struct {
		host                func(Examples, string) (Store, error)
		client, write, read string
	}{
		"redis": {NewRedis, "redis-cli -e -s DIR/{topic}-{index}.sock ", "set {key} 1", "get {key} | grep -qx 1"},
		"postgresql": {NewPostgreSQL, "psql -X -v ON_ERROR_STOP=1 -U postgres -h DIR/{topic}-{index} -qAt -c ", `"create table {key} ()"`,
			`"select from {key}"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := ShortDir(t)
			s, err := c.host(examples, dir)
			must.OK(t, err)
			client := strings.ReplaceAll(c.client, "DIR", dir)
			if out, err := storeTest(t, s.Driver(), "--write", client+c.write, "--read", client+c.read); err != nil ||
				strings.Count(out, "ok  ") < 12 {
				t.Error(err)
			}
		})
	}
}
