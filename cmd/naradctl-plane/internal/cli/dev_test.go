package cli

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// startDev runs dev on dir until it has greeted.
func startDev(t *testing.T, dir string, args ...string) *process {
	t.Helper()
	d := start(t, append([]string{"dev", "--data-dir", dir}, args...)...)
	eventually(t, "the greeting", func() bool { return strings.Contains(d.stdout.String(), "Press Ctrl-C") })
	return d
}

// joinDev starts an agent outside dev, and waits until its node is a member of dev's cluster.
func joinDev(t *testing.T, dev *process, node string) *process {
	t.Helper()
	controller := dev.address(t, "ctl-1")
	agent := start(t, "agent", "--node-id", node, "--listen", unusedAddress(t), "--data-dir", t.TempDir(),
		"--controllers", controller)
	eventually(t, "the node "+node, func() bool {
		return strings.Contains(ok(t, "", "cluster", "members", "--addr", controller), node)
	})
	return agent
}

func TestDevRefusesBadFlagsBeforeItWrites(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	for flag, want := range map[string]string{
		"--stores=kv":                         "is not name=address",
		"--stores={node}=unix:" + dir:         "{node}",
		"--stores=kv=unix:{node}.sock":        "must be absolute",
		"--stores=kv=unix:" + dir:             "each agent needs a driver of its own",
		"--stores=kv=UNIX:" + dir:             "each agent needs a driver of its own",
		"--stores=kv=" + unusedAddress(t):     "each agent needs a driver of its own",
		"--stores=kv=exec:" + dir + "/{node}": dir + "/node-1",
		"--telemetry-traces":                  "needs telemetry.otlp_endpoint",
	} {
		start(t, "dev", "--data-dir", dir, flag).wait(t).is(t, codeUsage, want)
		if _, err := os.Stat(dir); err == nil {
			t.Fatalf("%s: the data directory was created", flag)
		}
	}
}

func TestDevNamesMissingNodes(t *testing.T) {
	dir := t.TempDir()
	d := startDev(t, dir, "--agents", "2")
	extra := joinDev(t, d, "extra")
	d.end(t).is(t, codeDone)
	startDev(t, dir, "--agents", "2").end(t).is(t, codeDone, "Ready.")

	extra.end(t).is(t, codeDone)
	r := startDev(t, dir, "--agents", "1").end(t)
	r.is(t, codeDone, "extra is not running", "start its agent again", "node-2 is not running", "--agents 2", "afresh")
	if strings.Contains(r.stdout, "consume") {
		t.Errorf("the greeting suggests a command that would fail:\n%s", r.stdout)
	}
}

// The guides start the next node by hand, so a larger --agents would give two agents the same name.
func TestDevCountsANodeInAnotherProcess(t *testing.T) {
	dir := t.TempDir()
	d := startDev(t, dir, "--agents", "1")
	outside := joinDev(t, d, "node-2")
	d.end(t).is(t, codeDone, "restart with --agents 2")
	startDev(t, dir, "--agents", "1").end(t).is(t, codeDone, "cluster decommission node-1")
	outside.end(t).is(t, codeDone)
}

func TestDevStores(t *testing.T) {
	dir, sockets := t.TempDir(), t.TempDir()
	driver := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, `{"version": "1"}`)
	})}
	go driver.Serve(must.Get(net.Listen("unix", sockets+"/node-1")))
	defer driver.Close()
	stores := "--stores=kv=unix:" + sockets + "/{node}"

	d := startDev(t, dir, "--agents", "1", stores)
	ok(t, "", "topic", "create", "users", "--store", "kv", "--addr", d.address(t, "ctl-1"))
	d.end(t).is(t, codeDone, "Ready.", "topic create users --store kv")

	startDev(t, dir, "--agents", "1").end(t).is(t, codeDone, "Topic users needs the store kv")

	r := startDev(t, dir, "--agents", "2", stores).end(t)
	r.is(t, codeDone, "node-2 gets no answer from the driver of store kv at unix:"+sockets+"/node-2")
	if strings.Contains(r.stdout, "node-1 gets no answer") {
		t.Errorf("the greeting reports a driver that answers:\n%s", r.stdout)
	}
}

func TestDevPushesTheMetricsOfEachDaemon(t *testing.T) {
	var pushed buffer
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // a push that breaks off is repeated
		pushed.Write(body)
	}))
	defer collector.Close()
	d := startDev(t, t.TempDir(), "--agents=2", "--telemetry-otlp-endpoint", collector.URL, "--telemetry-interval=1s")
	// In protobuf, the bytes between an attribute's key and its value are tags and lengths.
	const instance = "service.instance.id\x12\x08\n\x06"
	for _, want := range []string{"ctl-1/controller", instance + "node-1", instance + "node-2", "naradnode_"} {
		eventually(t, want, func() bool { return strings.Contains(pushed.String(), want) })
	}
	d.end(t).is(t, codeDone)
}

func TestDevTurnsTheDiskMarksOffOnce(t *testing.T) {
	dir := t.TempDir()
	for _, next := range []struct {
		earlierRelease bool
		want, set      string
	}{{false, "100", "90"}, {false, "90", "90"}, {true, "100", "80"}, {true, "80", "80"}} {
		if next.earlierRelease {
			must.OK(t, os.Remove(filepath.Join(dir, "initialized")))
		}
		d := startDev(t, dir, "--agents", "1")
		addr := "--addr=" + d.address(t, "ctl-1")
		settings := strings.Join(strings.Fields(ok(t, "", "cluster", "settings", "get", addr)), " ")
		if !strings.Contains(settings, "high_disk_percent "+next.want+"%") {
			t.Fatalf("want high_disk_percent=%s in %s", next.want, settings)
		}
		ok(t, "", "cluster", "settings", "set", "high_disk_percent="+next.set, addr)
		d.end(t).is(t, codeDone)
	}
}
