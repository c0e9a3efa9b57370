package cluster_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

func TestSourcePacesACopyThatFillsItsLink(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	networkHost{t: t}.sh("ip link set lo up")
	lan, err := fabric.NewRoutedLAN() // the LAN ends with the test's namespace
	need.Available(t, "a routed LAN", err)
	e := startWith(t, 1, 2, func(o *harness.Options) {
		o.Secured, o.ControllerArgs = true, slices.Concat(o.ControllerArgs, patient)
		o.Place = func(name string) (harness.Placement, error) {
			p, err := lan.Add(name)
			return harness.Placement{Listen: p.Listen, Advertise: p.Advertise, Start: p.Start}, err
		}
	})
	e.does("cluster", "settings", "set", "handoff_ttl=1m")
	e.topic("orders", 1)
	e.fillWith("orders", 32<<20, true)
	e.until("the ingress queues are empty", func() error { return e.cluster.API.QueuesEmpty(e.ctx) })
	from, to := e.way("orders", 0)
	e.restartAgent(from) // the source forgets the producer, so that only the network gives a reason for pacing

	// At this rate the copy would take over a minute, which leaves a busy machine time for both observations.
	need.Available(t, "a rate limit", lan.SetRate(4e6))
	e.begin("orders", 0, to)
	duringCopy := func(what string, holds func(moves string) bool) {
		t.Helper()
		e.until(what, func() error {
			if e.assignment("orders", 0).GetOwner() == to {
				t.Fatalf("the move has ended before %s", what)
			}
			out, _ := e.cli("cluster", "moves")
			return harness.Check(strings.Contains(out, "orders/0") && holds(out), "%s", out)
		})
	}
	duringCopy("the source paces the copy", func(moves string) bool {
		_, mark, _ := strings.Cut(moves, "paced")
		mark, _, _ = strings.Cut(mark, "\n")
		return strings.Contains(mark, from)
	})
	e.does("cluster", "settings", "set", "pacing_disabled=true")
	duringCopy("the mark disappears", func(moves string) bool { return !strings.Contains(moves, "paced") })

	e.must(lan.SetRate(1e9))
	e.moved("orders", 0, to)
	e.load.Consume(e.clients, "orders", "test", 0)
	e.verdict()
}
