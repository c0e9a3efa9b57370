package nodeagent

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// With access control, the controllers refuse a removed node. Its own disk must show that it has left.
func TestEndOfADrainSurvivesAPowerCut(t *testing.T) {
	c := startController(t)
	disk := vfs.NewCrashableMem()
	a := startAgent(t, agentOptions{id: "n1", dir: t.TempDir(), controllers: []string{c.address}, fs: disk})
	a.append(t, pid(c.createTopic(t, "orders", 1).ID, 0), "1")
	c.agent(t, "n2")
	// The old copy delays the node's removal, so the power failure happens before the agent learns of it.
	c.set(t, &planev1.Settings{RebalancePaused: proto.Bool(false), ReclaimAfter: durationpb.New(time.Hour)})
	_, err := c.Nodes.Decommission(t.Context(), &planev1.DecommissionRequest{Id: "n1"})
	must.OK(t, err)
	eventually(t, "n1 asks to be removed", func() error {
		if closed, _ := a.ingressClosed(); !closed {
			return errors.New("its ingress is open")
		}
		return nil
	})
	crashed := disk.CrashClone(vfs.CrashCloneCfg{})

	a.stop()

	a.options.fs = crashed
	restarted, ln, err := newAgent(t, a.options)
	must.OK(t, err)
	defer ln.Close()
	defer restarted.Close()
	defer restarted.source.Close()
	// From its first request on, it accepts no record that it might be unable to deliver.
	if err := restarted.AcceptsProduce(); cluster.ReasonOf(err) != cluster.ReasonBlocked {
		t.Errorf("produce after the power cut: %v", err)
	}
	if !restarted.lastSeenDrained() {
		t.Errorf("after the power cut: %+v owns %v", restarted.mu.self, restarted.ownedSet())
	}
}

// slowIngress has an empty queue, and a produce request that lasts until done is set.
type slowIngress struct {
	extension.Ingress
	done atomic.Bool
}

func (s *slowIngress) Accepting() bool { return !s.done.Load() }

// A node that left on an empty queue would take the records of that request with it.
func TestAdmittedRequestKeepsTheIngressOpen(t *testing.T) {
	a, ln, err := newAgent(t, agentOptions{id: "n1", dir: t.TempDir(), controllers: []string{"127.0.0.1:1"}})
	must.OK(t, err)
	defer ln.Close()
	defer a.Close()
	defer a.source.Close()
	ingress := &slowIngress{}
	a.planeAbilities.Ingress = ingress
	a.mu.self, a.mu.synced = cluster.Node{ID: "n1", Draining: true}, true
	a.mu.view.Nodes["n1"] = a.mu.self
	refused := time.Now().Add(-2 * ingressGrace)
	a.refusing.observe(true, 0, refused)
	check := func(what string, measured time.Time, want bool) {
		t.Helper()
		a.recordDrain(measured)
		if closed, _ := a.ingressClosed(); closed != want {
			t.Fatalf("%s: closed is %t", what, closed)
		}
	}
	check("during the request", time.Now(), false)
	ingress.done.Store(true)
	check("with a measurement from before the refusal", refused.Add(-time.Second), false)
	check("after the request", time.Now(), true)
}
