package cluster_test

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// An append that hangs keeps a client waiting on one side of the move. That agent has just started, so it has no
// baseline and copies at the minimum rate.
func TestEitherSidePacesAMoveUntilPacingIsDisabled(t *testing.T) {
	t.Parallel()
	for _, side := range []string{"source", "destination"} {
		t.Run(side, func(t *testing.T) {
			t.Parallel()
			e := start(t, 1, 2, patient...)
			e.topic("orders", 1)
			e.fill("orders", 96<<20)
			from, to := e.way("orders", 0)
			pacing := map[string]string{"source": from, "destination": to}[side]
			busy := e.create("busy", 1)
			if e.assignment("busy", 0).GetOwner() != pacing {
				e.move("busy", 0, pacing)
				e.reclaimed(busy, 0)
			}
			e.restartAgent(pacing)
			hung := e.arm(pacing, faults.AppendWritten, "block", busy.GetTopicId())
			e.traffic("busy")
			e.struck(hung)

			e.begin("orders", 0, to)
			e.says("paced for the clients of "+pacing, "cluster", "moves")

			// The limit keeps the move in flight, and is not pacing.
			e.does("cluster", "settings", "set", "pacing_disabled=true", "copy_rate_per_node=64KiB")
			e.until("the move is no longer paced", func() error {
				out, _ := e.cli("cluster", "moves")
				return harness.Check(strings.Contains(out, "orders/0") && !strings.Contains(out, "paced"), "%s", out)
			})
			e.must(harness.DisarmFaults(e.ctx, e.cluster.Process(pacing)))
			e.does("cluster", "settings", "set", "copy_rate_per_node=0")
			e.moved("orders", 0, to)
			e.load.Consume(e.clients, "orders", "test", 0)
			e.verdict()
		})
	}
}
