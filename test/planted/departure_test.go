package planted

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// departureScenario marks the bugs in the rules that allow a node's disk to be wiped.
const departureScenario = "departure"

// judgeDeparture decommissions a node just after its old copy has become the last one, and then forgets that node.
// Neither the controllers nor the agent may allow a wipe.
func judgeDeparture(t *testing.T, binary string, bug Bug) {
	r, s := prepare(t, binary, Bug{Name: bug.Name, Scenario: "log"}, "--lease-ttl", "6s", "--dead-after", "13s")
	r.cli("cluster", "settings", "set", "reclaim_after=1h")
	_, err := r.cluster.AddAgent(r.ctx, "spare")
	must(t, err)
	s.move()
	r.until("the audit has passed", func() error {
		out, err := r.cluster.CLI(r.ctx, "cluster", "moves", "--history")
		return cmp.Or(err, harness.Check(strings.Contains(out, "passed"), "%s", out))
	})

	// Like a host that has lost power, a stopped process does not refuse calls, so no call to it fails early.
	must(t, r.to.Signal(syscall.SIGSTOP))
	r.cli("cluster", "decommission", source, "--yes")
	r.awaitDeath(destination)

	must(t, r.from.Kill())
	r.awaitDeath(source)
	r.cli("cluster", "members", "forget", source, "--accept-loss")
	must(t, r.from.Start())
	r.until("status names the last copy", func() error {
		if !r.from.Running() {
			return harness.Fatal(fmt.Errorf("the forgotten node has ended: %s", r.from.LogTail(300)))
		}
		status, err := r.cluster.API.Status(r.ctx)
		text := strings.Join(status.GetReasons(), "; ")
		return cmp.Or(err, harness.Check(strings.Contains(text, source+" keeps an old copy"), "%s", text))
	})
	must(t, s.checkOldCopy(s.oldCopy()))
	if _, err := os.Stat(r.fired); err != nil {
		t.Fatalf("the bug did not fire, so the run shows nothing: %v", err)
	}
}

// awaitDeath waits until a node is dead, and fails if the source is removed meanwhile.
func (r *run) awaitDeath(node string) {
	r.Helper()
	r.until(node+" is dead", func() error {
		members, err := r.cluster.API.Members(r.ctx)
		if err == nil && members[source] == nil {
			return harness.Fatal(errors.New("the node with the last copy was removed"))
		}
		status := members[node].GetNode().GetStatus()
		return cmp.Or(err, harness.Check(status == planev1.NodeStatus_NODE_STATUS_DEAD, "it is %s", status))
	})
}
