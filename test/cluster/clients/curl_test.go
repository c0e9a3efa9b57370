package clients_test

import (
	"bufio"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// curlWatch is the output of a running command that follows a watch.
type curlWatch struct {
	t     *testing.T
	lines *bufio.Reader
}

// startWatch starts cmd, which may be a pipeline. All its processes end with the test.
func startWatch(t *testing.T, cmd *exec.Cmd) curlWatch {
	out, err := cmd.StdoutPipe()
	must.OK(t, err)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	must.OK(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has ended, and has cancelled cmd
	return curlWatch{t, bufio.NewReader(out)}
}

// until returns the lines up to and including the first that matches pattern.
func (w curlWatch) until(pattern string) (seen string) {
	w.t.Helper()
	for wanted := regexp.MustCompile(pattern); ; {
		line, err := w.lines.ReadString('\n')
		if seen += line; wanted.MatchString(line) {
			return seen
		}
		if err != nil {
			w.t.Fatalf("the watch ended without %s: %v\n%s", pattern, err, seen)
		}
	}
}

// The REST watches have the access control of the RPCs, also while they are open.
func TestCurlWatchesNeedAGrant(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "bash", "curl")
	s := startSecured(t)
	s.sh(false, `naradctl-plane cluster access grant shop --produce orders --token >shop
		naradctl-plane cluster access grant wall --role viewer --token >wall`)
	get := func(user, path string) curlWatch {
		return startWatch(t, s.command("curl", "-sN", "--cacert", ca+"/ca.crt",
			"--oauth2-bearer", strings.TrimSpace(s.read(user)), "https://"+s.controller+path))
	}
	get("shop", "/").until("/openapi.yaml")
	for _, path := range []string{"events/watch", "routes/watch", "routes/watch?topics=orders&topics=payroll"} {
		get("shop", "/v1/cluster/"+path).until(`^{"code":7,.*FORBIDDEN`)
	}
	routes, events := get("shop", "/v1/cluster/routes/watch?topics=orders"), get("wall", "/v1/cluster/events/watch")
	if seen := routes.until(`"last":true`); strings.Contains(seen, "payroll") || !strings.Contains(seen, "orders") {
		t.Errorf("a grant for orders shows %s", seen)
	}
	events.until("payroll")
	s.sh(false, "naradctl-plane cluster access revoke shop; naradctl-plane cluster access revoke wall")
	routes.until(`^{"error":.*FORBIDDEN`)
	events.until(`^{"error":.*FORBIDDEN`)
}

// twoNodes starts a cluster of its own, in which node-1 and node-2 share the topic "orders".
func twoNodes(t *testing.T) *harness.Cluster {
	ctx := within(t, 2*time.Minute)
	c, err := harness.New(harness.Options{Dir: t.TempDir(), Release: live.binary, Controllers: 1})
	must.OK(t, err)
	t.Cleanup(c.KillAll)
	must.OK(t, c.Start(ctx))
	for _, name := range []string{"node-1", "node-2"} {
		_, err := c.AddAgent(ctx, name)
		must.OK(t, err)
	}
	for _, command := range []string{
		"cluster settings set rebalance_delay=0s", "topic create orders --partitions 2", "produce orders a b",
	} {
		_, err := c.CLI(ctx, strings.Fields(command)...)
		must.OK(t, err)
	}
	return c
}

// decommissionWithCurl runs a snippet of the guide's decommission, in a shell that does not stop at errors.
func decommissionWithCurl(t *testing.T, script string) {
	c, ctx := twoNodes(t), within(t, 2*time.Minute)
	run := func(address string) (string, error) {
		code := strings.ReplaceAll(script, "localhost:7400", address)
		out, err := exec.CommandContext(ctx, "bash", "-c", code).CombinedOutput()
		return string(out), err
	}
	const success = "has left the cluster"
	dryRun := strings.Contains(script, "dryRun")
	out, err := run(c.Controllers[0].Address)
	if err != nil || !strings.Contains(out, "orders") || strings.Contains(out, success) == dryRun {
		t.Fatalf("%v\n%s", err, out)
	}
	members, err := c.CLI(ctx, "cluster", "members")
	if err != nil || strings.Contains(members, "node-2") != dryRun {
		t.Errorf("%v\n%s", err, members)
	}
	if dryRun {
		return
	}
	// Readers delete data after the script's success, so no other outcome may look like success.
	for _, state := range []string{"", "NONE", "BLOCKED", "CANCELLED", "FORGOTTEN"} {
		controller := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if state == "" {
				w.WriteHeader(http.StatusNotFound)
			}
			fmt.Fprintf(w, `{"state":"DECOMMISSION_STATE_%s"}`, state)
		}))
		if out, err := run(controller.URL); err == nil || strings.Contains(out, success) {
			t.Errorf("the state %q counts as success:\n%s", state, out)
		}
		controller.Close()
	}
}

// A drained agent answers with a status that load balancers retry elsewhere, and our client still fails over.
func TestDrainedAgentIsUnavailable(t *testing.T) {
	need.Slow(t)
	c, ctx := twoNodes(t), within(t, 2*time.Minute)
	_, err := c.CLI(ctx, "cluster", "maintenance", "start", "node-2", "--evacuate", "--wait")
	must.OK(t, err)
	agent := describe(t, c.Process("node-2"))
	const body = `{"topic":"orders","records":[{"value":"aw=="}]}`
	if got := agent.refusal(agent.request("POST", "/v1/topics/orders/produce", body)); got != "503 BLOCKED" {
		t.Errorf("REST: %s", got)
	}
	if res, text := agent.send("POST", "/naradnode.v1.DataService/Produce", body); res.StatusCode != 503 {
		t.Errorf("Connect: %s %s", res.Status, text)
	}
	_, err = c.CLI(ctx, "produce", "orders", "c", "--agent", c.Agents[1].Address+","+c.Agents[0].Address)
	must.OK(t, err)
}
