package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// patience bounds every wait for a daemon. It is generous, because only a failing test waits that long.
const patience = 60 * time.Second

// buffer is a bytes.Buffer that is safe for concurrent use.
type buffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// process is an invocation of the program that runs inside the test process.
type process struct {
	args           []string
	stdout, stderr buffer
	stop           context.CancelFunc
	ended          chan int
}

func start(t testing.TB, args ...string) *process {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	p := &process{args: args, stop: cancel, ended: make(chan int, 1)}
	go func() { p.ended <- Execute(ctx, args, strings.NewReader(""), &p.stdout, &p.stderr) }()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%v\n--- stdout\n%s--- stderr\n%s", args, p.stdout.String(), p.stderr.String())
		}
	})
	return p
}

// startThree bootstraps a cluster of three controllers.
func startThree(t *testing.T, creds []string) (daemons []*process, addrs []string) {
	t.Helper()
	var peers []string
	for i := range 3 {
		addrs = append(addrs, unusedAddress(t))
		peers = append(peers, fmt.Sprintf("ctl-%d=%s", i+1, addrs[i]))
	}
	for i, a := range addrs {
		args := []string{"controller", "--name", fmt.Sprint("ctl-", i+1), "--listen", a, "--data-dir", t.TempDir(),
			"--peers", strings.Join(peers, ",")}
		daemons = append(daemons, start(t, append(args, creds...)...))
	}
	return daemons, addrs
}

// end stops the daemon and returns its result.
func (p *process) end(t testing.TB) result {
	t.Helper()
	p.stop()
	return p.wait(t)
}

func (p *process) wait(t testing.TB) result {
	t.Helper()
	select {
	case code := <-p.ended:
		return result{p.args, code, p.stdout.String(), p.stderr.String()}
	case <-time.After(patience):
		t.Fatal("the daemon did not end")
		return result{}
	}
}

// eventually waits for a condition.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for !cond() {
		if !backoff.Sleep(ctx, 20*time.Millisecond) {
			t.Fatalf("not within %s: %s", patience, what)
		}
	}
}

var listening = regexp.MustCompile(`(?m)^(controller|agent) (\S+) listening on ([0-9.:]+)`)

// address waits for the line with a daemon's address.
func (p *process) address(t testing.TB, name string) string {
	t.Helper()
	var found string
	eventually(t, name+" listening", func() bool {
		for _, m := range listening.FindAllStringSubmatch(p.stdout.String(), -1) {
			if m[2] == name {
				found = m[3]
			}
		}
		return found != ""
	})
	return found
}

func get(t *testing.T, url string) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	must.OK(t, err)
	return ask(req)
}

func ask(req *http.Request) (int, string) {
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(b)
}

// ok runs the program and fails the test unless it exits with 0.
func ok(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	r := run(t, stdin, args...)
	if r.code != codeDone {
		t.Fatalf("%v: %s", args, r)
	}
	return r.stdout
}

// TestQuickStart runs what the README shows, in one process: records survive the decommissioning of a node,
// and the wait ends when the node has left the cluster.
func TestQuickStart(t *testing.T) {
	dir := t.TempDir()
	d := start(t, "dev", "--data-dir", dir)
	addr := "--addr=" + d.address(t, "ctl-1")
	// A user runs the next command as soon as "Ready" appears.
	eventually(t, "the greeting", func() bool { return strings.Contains(d.stdout.String(), "Ready.") })
	ok(t, "", "topic", "create", "orders", "--partitions", "6", addr)
	var lines strings.Builder
	for i := range 1000 {
		fmt.Fprintln(&lines, i)
	}
	ok(t, lines.String(), "produce", "orders", addr)

	out := ok(t, "", "cluster", "decommission", "node-1", "--wait", "--timeout", patience.String(), addr)
	if !strings.Contains(out, "node-1 has left the cluster") {
		t.Errorf("decommission printed %q", out)
	}
	if out := ok(t, "", "cluster", "members", addr); strings.Contains(out, "node-1") {
		t.Errorf("node-1 is still there:\n%s", out)
	}
	eventually(t, "node-1 stops by itself", func() bool {
		return strings.Contains(d.stdout.String(), "node-1 was decommissioned")
	})
	// There may also be rebalancing moves, if the topic was created before all nodes were ready.
	out = ok(t, "", "cluster", "moves", "--history", addr)
	flipped := strings.Count(out, "flipped")
	if flipped < 2 {
		t.Errorf("history after a drain of two partitions:\n%s", out)
	}
	seen := map[string]bool{}
	for _, line := range strings.Split(ok(t, "", "consume", "orders", "--group", "me", "--ack", addr), "\n") {
		if f := strings.Split(line, "\t"); len(f) == 4 {
			seen[f[3]] = true
		}
	}
	if len(seen) != 1000 {
		t.Errorf("consumed %d different records, want 1000", len(seen))
	}
	if out := ok(t, "", "consume", "orders", "--group", "me", addr); out != "" {
		t.Errorf("acknowledged records came again:\n%s", out)
	}
	run(t, "", "topic", "describe", "nothing", addr).is(t, codeNotFound)
	run(t, "", "topic", "create", "orders", addr).is(t, codeError, "orders")
	run(t, "", "cluster", "decommission", "NODE-2", addr).is(t, codeUsage, "did you mean node-2?")
	calls := func(method, number string) string {
		return fmt.Sprintf("rpc_server_call_duration_seconds_count{rpc_method=%q} %s", method, number)
	}
	failures := func(method, code, number string) string {
		return fmt.Sprintf("rpc_server_call_failures_total{rpc_method=%q,rpc_response_status_code=%q} %s",
			method, code, number)
	}
	// Each controller and agent serves its own metrics, and counters start at zero.
	for name, series := range map[string][]string{
		"ctl-1": {fmt.Sprintf(`naradplane_moves_total{outcome="flipped"} %d`, flipped), `naradplane_moves_total{outcome="forced"} 0`,
			`naradplane_moves_in_flight{phase="frozen"} 0`, "naradplane_move_bytes_total ",
			fmt.Sprint("naradplane_move_freeze_seconds_count ", flipped),
			"naradplane_move_non_converged_total ", "naradplane_move_retries_total ",
			calls("naradplane.v1.TopicService/CreateTopic", "2"), failures("naradplane.v1.TopicService/CreateTopic",
				"ALREADY_EXISTS", "1"),
			calls("naradplane.v1.TopicService/DeleteTopic", "0"), failures("naradplane.v1.TopicService/DeleteTopic",
				"NOT_FOUND", "0")},
		"node-2": {"naradnode_ingress_accepted_records_total ", "naradnode_lease_valid 1",
			calls("naradnode.v1.DataService/Consume", ""), failures("naradnode.v1.TransferService/Begin",
				"UNAVAILABLE", "0")},
	} {
		_, page := get(t, "http://"+d.address(t, name)+"/metrics")
		for _, want := range series {
			if !strings.Contains(page, "\n"+want) {
				t.Errorf("the metrics of %s lack %q", name, want)
			}
		}
		if strings.Contains(page, "\nnaradnode_") != (name == "node-2") {
			t.Errorf("the metrics of %s are mixed with others", name)
		}
		inReference(t, page)
	}
	d.end(t).is(t, codeDone)

	// After a restart the data is still there, and the decommissioned node does not rejoin.
	d = start(t, "dev", "--data-dir", dir)
	addr = "--addr=" + d.address(t, "ctl-1")
	eventually(t, "the topic is there after a restart", func() bool {
		return strings.Contains(run(t, "", "topic", "list", addr).stdout, "orders")
	})
	if !strings.Contains(d.stdout.String(), "node-1 was decommissioned in an earlier run") {
		t.Errorf("nothing is said about node-1:\n%s", d.stdout.String())
	}
	eventually(t, "the greeting proposes a node that is there", func() bool {
		return strings.Contains(d.stdout.String(), "decommission node-3 --wait")
	})
	d.end(t).is(t, codeDone)
}

// The greeting suggests only commands that work, whatever an earlier run has left.
func TestDevStoppedDuringADecommission(t *testing.T) {
	dir := t.TempDir()
	greeted := func() (*process, string) {
		d := start(t, "dev", "--data-dir", dir)
		eventually(t, "the greeting", func() bool { return strings.Contains(d.stdout.String(), "Press Ctrl-C") })
		return d, "--addr=" + d.address(t, "ctl-1")
	}
	d, addr := greeted()
	ok(t, "", "topic", "create", "orders", "--partitions", "6", addr)
	ok(t, "", "cluster", "settings", "set", "rebalance_paused=true", "copy_rate_per_node=6KiB", addr)
	run(t, "", "cluster", "events", addr).is(t, codeDone, "copy_rate_per_node: unlimited → 6.0 KiB/s")
	for _, next := range []struct{ drain, want string }{
		{"node-3", "decommission node-2 --wait"},
		{"node-2", "restart with --agents 4"},
	} {
		ok(t, "", "cluster", "decommission", next.drain, addr)
		d.end(t).is(t, codeDone)
		d, addr = greeted()
		greeting := d.stdout.String()
		if !strings.Contains(greeting, next.want) || strings.Contains(greeting, "decommission "+next.drain) ||
			strings.Contains(greeting, "topic create") {
			t.Errorf("while %s is draining:\n%s", next.drain, greeting)
		}
	}
	d.end(t).is(t, codeDone)
}

// notifySocket listens like systemd and returns what was sent so far.
func notifySocket(t *testing.T, watchdog time.Duration) *buffer {
	t.Helper()
	path := filepath.Join(t.TempDir(), "n")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	must.OK(t, err)
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", fmt.Sprint(watchdog.Microseconds()))
	t.Setenv("WATCHDOG_PID", fmt.Sprint(os.Getpid()))
	got := &buffer{}
	var wg sync.WaitGroup
	wg.Go(func() {
		b := make([]byte, 4096)
		for {
			n, err := conn.Read(b)
			if err != nil {
				return
			}
			fmt.Fprintf(got, "%s\n", b[:n])
		}
	})
	t.Cleanup(func() {
		conn.Close()
		wg.Wait()
	})
	return got
}

// A lone controller of three has no leader. It still reports READY, feeds the watchdog, says what it is waiting for,
// and stops cleanly.
func TestFirstControllerOfThreeIsReady(t *testing.T) {
	sent := notifySocket(t, 300*time.Millisecond)
	self := unusedAddress(t)
	p := start(t, "controller", "--name", "ctl-1", "--listen", self, "--data-dir", t.TempDir(),
		"--peers", "ctl-1="+self+",ctl-2="+unusedAddress(t)+",ctl-3="+unusedAddress(t))
	eventually(t, "READY and a fed watchdog", func() bool {
		return strings.Contains(sent.String(), "READY=1") && strings.Count(sent.String(), "WATCHDOG=1") >= 2
	})
	base := "http://" + p.address(t, "ctl-1")
	if code, body := get(t, base+"/healthz"); code != http.StatusOK {
		t.Errorf("/healthz: %d %s", code, body)
	}
	if code, body := get(t, base+"/readyz"); code != http.StatusServiceUnavailable ||
		!strings.Contains(body, "all initial controllers") {
		t.Errorf("/readyz: %d %s", code, body)
	}
	if code, body := get(t, base+"/v1/cluster/status"); code != http.StatusServiceUnavailable ||
		!strings.Contains(body, "no leader") {
		t.Errorf("/v1/cluster/status: %d %s", code, body)
	}
	if code, body := get(t, base+"/metrics"); code != http.StatusOK || !strings.Contains(body, "go_goroutines") {
		t.Errorf("/metrics: %d %.200s", code, body)
	}
	run(t, "", "cluster", "status", "--addr", self, "--timeout", "1s").is(t, codeNoLeader)
	p.end(t).is(t, codeDone)
	eventually(t, "STOPPING", func() bool { return strings.Contains(sent.String(), "STOPPING=1") })
}

// Daemons that listen on all interfaces are dialled at their advertised addresses.
func TestUnspecifiedListenAddress(t *testing.T) {
	t.Setenv("NARADPLANE_INSECURE", "true")
	_, port, err := net.SplitHostPort(unusedAddress(t))
	must.OK(t, err)
	ctl := start(t, "controller", "--name", "ctl-1", "--listen", "0.0.0.0:"+port, "--advertise", "127.0.0.1:"+port,
		"--data-dir", t.TempDir())
	node := start(t, "agent", "--node-id", "node-1", "--listen", "0.0.0.0:0", "--advertise", "127.0.0.1:0",
		"--data-dir", t.TempDir(), "--controllers", "127.0.0.1:"+port)
	addr := "--addr=127.0.0.1:" + port
	eventually(t, "the node is a member", func() bool {
		return strings.Contains(run(t, "", "cluster", "members", "-o", "wide", addr).stdout, " 127.0.0.1:")
	})
	ok(t, "", "cluster", "settings", "set", "high_disk_percent=100", addr)
	ok(t, "", "topic", "create", "t", addr)
	ok(t, "", "produce", "t", "x", addr)
	if out := ok(t, "", "consume", "t", "-g", "g", addr); !strings.Contains(out, "\tx\n") {
		t.Errorf("consumed %q", out)
	}
	for _, p := range []*process{node, ctl} {
		p.end(t).is(t, codeDone)
	}
}

// A refused start gives the cause and a remedy. Its exit code stops a service manager from retrying.
func TestRefusedStartsSayWhyAndHow(t *testing.T) {
	dir := t.TempDir()
	ctl := start(t, "controller", "--name", "ctl-1", "--listen", "127.0.0.1:0", "--data-dir", filepath.Join(dir, "ctl"))
	addr := ctl.address(t, "ctl-1")
	agent := func(id, data string) *process {
		return start(t, "agent", "--node-id", id, "--listen", "127.0.0.1:0", "--data-dir", filepath.Join(dir, data),
			"--controllers", addr)
	}
	first := agent("node-1", "a")
	eventually(t, "node-1 is a member", func() bool {
		return strings.Contains(run(t, "", "cluster", "members", "--addr", addr).stdout, "node-1")
	})
	second := agent("node-1", "b") // the same id, another disk
	second.wait(t).is(t, codeRefused, "decommission node-1")
	clone := agent("node-1", "a") // the same directory, twice
	if r := clone.wait(t); r.code == codeDone || !strings.Contains(r.stderr, filepath.Join(dir, "a")) {
		t.Errorf("a second agent on one directory: %s", r)
	}
	for _, other := range []struct{ kind, name, data, first string }{
		{"controller", "--name", "a", "agent node-1"}, {"agent", "--node-id", "ctl", "controller ctl-1"},
	} {
		d := start(t, other.kind, other.name, "x", "--listen", "127.0.0.1:0",
			"--data-dir", filepath.Join(dir, other.data))
		d.wait(t).is(t, codeRefused, other.first)
	}
	taken := start(t, "controller", "--name", "ctl-2", "--listen", addr, "--data-dir", filepath.Join(dir, "c2"))
	taken.wait(t).is(t, codeError, "in use")
	if out := ok(t, "", "cluster", "members", "--addr", addr); !strings.Contains(out, "node-1  alive") {
		t.Errorf("the first agent does not serve any more:\n%s", out)
	}
	first.end(t)
	ctl.end(t)
}

// REST treats a body without a JSON content type as JSON, unless it comes from a browser.
func TestRESTTakesWhatCurlSends(t *testing.T) {
	d := start(t, "dev", "--agents", "1", "--data-dir", t.TempDir())
	addr, node := d.address(t, "ctl-1"), d.address(t, "node-1")
	eventually(t, "the topic", func() bool {
		return run(t, "", "topic", "create", "t", "--addr", addr).code == codeDone
	})
	post := func(url, body string, header ...string) (int, string) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
		must.OK(t, err)
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if len(header) == 2 {
			req.Header.Set(header[0], header[1])
		}
		return ask(req)
	}
	produce, record := "http://"+node+"/v1/topics/t/produce", `{"records":[{"value":"aGVsbG8="}]}`
	eventually(t, "produce by REST", func() bool {
		code, _ := post(produce, record)
		return code == http.StatusOK
	})
	if code, body := post(produce, record, "Origin", "http://elsewhere.example"); code != http.StatusForbidden {
		t.Errorf("a form of another page was accepted: %d %s", code, body)
	}
	rebound, err := http.NewRequestWithContext(t.Context(), http.MethodDelete, "http://"+addr+"/v1/topics/t", nil)
	must.OK(t, err)
	rebound.Host = "elsewhere.example"
	if code, body := ask(rebound); code != http.StatusForbidden {
		t.Errorf("a request for a foreign host was accepted: %d %s", code, body)
	}
	if code, body := post("http://"+node+"/v1/topics/t/consume", `{"group":"g","wait":"5s"}`); code != http.StatusOK ||
		!strings.Contains(body, "aGVsbG8=") {
		t.Errorf("consume: %d %s", code, body)
	}
	if code, body := post("http://"+addr+"/naradplane.v1.TopicService/DescribeTopic",
		`{"name":"t"}`); code != http.StatusOK || !strings.Contains(body, "node-1") {
		t.Errorf("describe by Connect: %d %s", code, body)
	}
	if code, body := post("http://"+addr+"/v1/cluster/members/nobody/decommission", ""); code != http.StatusNotFound ||
		!strings.Contains(body, "nobody") {
		t.Errorf("decommission of an unknown node: %d %s", code, body)
	}
	d.end(t)
}
