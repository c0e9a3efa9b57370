package cluster_test

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// placed waits until a topic has settled with the given number of partitions per node.
func (e *env) placed(topic string, want map[string]int) {
	e.Helper()
	e.until(fmt.Sprintf("%s is placed on %v", topic, want), func() error {
		assignments, err := e.cluster.API.Assignments(e.ctx, topic)
		got := map[string]int{}
		for _, a := range assignments {
			if a.GetTarget() == "" && a.GetOpened() {
				got[a.GetOwner()]++
			}
		}
		return harness.Check(maps.Equal(got, want), "it is on %v (%v)", got, err)
	})
}

// suggested waits until a command's output suggests a command that starts with prefix, and returns its arguments.
func (e *env) suggested(prefix string, args ...string) string {
	e.Helper()
	out := e.says("naradctl-plane "+prefix, args...)
	e.Logf("$ naradctl-plane %s\n%s", strings.Join(args, " "), out)
	return regexp.MustCompile(`naradctl-plane (` + prefix + `[^)\n]*)`).FindStringSubmatch(out)[1]
}

// joinWithRedis adds an agent with the label disk=nvme and the built-in Redis driver.
func (e *env) joinWithRedis(node string) stores.Store {
	e.Helper()
	host, err := stores.NewBuiltin("redis", stores.ShortDir(e))
	e.must(err)
	e.Cleanup(func() {
		e.cluster.KillAll() // an agent would restart the servers
		e.must(host.Stop())
	})
	e.host(node, "redis", host, "--stores-dir", host.Dir, "--labels", "disk=nvme")
	return host
}

// A secured cluster with two pools and a pinned database goes through a join outside the rebalance window, a drain
// and a full disk. Each obstacle is cleared with the command that the cluster suggests.
func TestPlacementRulesAndRetention(t *testing.T) {
	t.Parallel()
	disk := mounts.NewSmall(t, 100<<20)
	e := startWith(t, 1, 0, func(o *harness.Options) {
		o.Secured, o.ControllerArgs = true, slices.Concat(o.ControllerArgs, patient)
		o.Place = func(name string) (p harness.Placement, err error) {
			if name == "bulk" {
				p.DataDir = filepath.Join(disk.Dir, name)
			}
			return p, nil
		}
	})
	run := func(line string) string { t.Helper(); return e.does(strings.Fields(line)...) }
	expect := func(code int, text, line string) { t.Helper(); t.Log(e.wants(code, text, strings.Fields(line)...)) }

	// Two pools and a pinned database.
	first := e.joinWithRedis("fast-1")
	e.must2(e.cluster.AddAgent(e.ctx, "bulk", "--min-disk-free", "1MiB"))
	run("cluster members label bulk disk=hdd")
	run("topic create orders -p 6 --require disk=nvme")
	run("topic create archive -p 2 --require disk!=nvme --retention 7d")
	expect(0, "balancing is off", "topic create cache --store redis --require disk=nvme")
	run("cluster partition pin cache/0")
	e.placed("orders", map[string]int{"fast-1": 6})
	e.placed("archive", map[string]int{"bulk": 2})
	e.placed("cache", map[string]int{"fast-1": 1})
	expect(3, "requires disk=nvme", "cluster move start orders/0 --to bulk")
	e.load.SetAgents(e.cluster.AgentAddresses())
	e.traffic("orders")
	writes := e.notes([]string{"cache/0"}, first)
	writes.more()

	// A node that joins outside the window receives nothing.
	closed := time.Now().UTC().AddDate(0, 0, 3).Weekday().String()
	run("cluster settings set move_cooldown=0s handoff_ttl=10s rebalance_window=" + closed)
	writes.Add(writes.writing, e.joinWithRedis("fast-2"))
	e.load.SetAgents(e.cluster.AgentAddresses())
	e.statusDetails("3 moves deferred")
	expect(0, "the rebalance window is closed", "cluster plan --explain")
	expect(0, "it is pinned to fast-1", "cluster plan why-not cache/0")
	e.placed("orders", map[string]int{"fast-1": 6})

	// A drain ignores the window, but not the pin.
	expect(3, "the partition is pinned", "cluster decommission fast-1 --dry-run")
	run("cluster decommission fast-1")
	e.placed("orders", map[string]int{"fast-2": 6})
	e.placed("cache", map[string]int{"fast-1": 1})
	run(e.suggested("cluster decommission", "cluster", "status", "-o", "wide") + " --wait")
	e.without("fast-1")
	expect(0, "pinned: cache/0", "topic describe cache")
	writes.more()
	writes.kept()

	// Balancing resumes in the window, within the pool.
	e.must2(e.cluster.AddAgent(e.ctx, "fast-3", "--labels", "disk=nvme"))
	run("cluster settings set rebalance_window=always")
	e.placed("orders", map[string]int{"fast-2": 3, "fast-3": 3})
	e.verdict()

	// A disk without a single free byte recovers when the retention is shortened.
	archive := e.cluster.NewLoad(harness.NewLedger(), []string{e.cluster.Process("fast-2").Address})
	archive.Produce(e.ctx, harness.Producer{Topic: "archive", Batch: 100, Size: 4096, Records: 8000, Keys: 64})
	archive.WaitProducers()
	e.says("would delete 8000 records", "topic", "update", "archive", "--retention", "1s", "--dry-run")
	disk.Fill()
	advice := e.suggested("topic update", "cluster", "status", "-o", "wide")
	shorten := strings.NewReplacer("TOPIC", "archive", "DURATION", "1s").Replace(advice)
	e.refusedForOperators(shorten)
	expect(0, "retention: 7d → 1s\ndeleting 8000 records", shorten)
	e.says("OK", "cluster", "status")
	run("topic update archive --retention forever")
	run("produce archive recovered")
	events := run("cluster events")
	for _, kind := range []string{"node.labeled", "partition.pinned", "topic.updated", "pins are overridden"} {
		if !regexp.MustCompile(kind).MatchString(events) {
			t.Errorf("the events lack %s", kind)
		}
	}
}

// refusedForOperators checks that a command requires the admin role.
func (e *env) refusedForOperators(line string) {
	e.Helper()
	token := filepath.Join(e.TempDir(), "token")
	e.must(os.WriteFile(token, []byte(e.access("grant", "oncall", "--role", "operator", "--token")), 0o600))
	args := append(strings.Fields(line), "--token-file", token,
		"--addr", e.cluster.Controllers[0].Address, "--tls-ca", filepath.Join(e.cluster.TLSDir("ctl-1"), "ca.pem"))
	cmd := exec.CommandContext(e.ctx, binaries.release, args...)
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "requires the admin role") {
		e.Errorf("%s as an operator: %v\n%s", line, err, out)
	}
}
