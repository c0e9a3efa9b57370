package cluster_test

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/faults"
)

// TestLostFlipReply: the flip commits but its reply is lost. The destination must keep its copy and learn from a
// linearizable read that it is the owner.
func TestLostFlipReply(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 2, patient...)
	topic := e.orders(1, 1<<20)
	_, to := e.way("orders", 0)
	record := e.arm(to, faults.MoveFlipReply, "error", topic.GetTopicId())
	e.begin("orders", 0, to)
	e.struck(record)
	e.moved("orders", 0, to)
	e.verdict()
}
