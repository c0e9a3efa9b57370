package nodeagent

import (
	"fmt"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// A move that is cancelled before it reaches the source has no marker. The source must report it from its view, or its
// outcome would never be deleted.
func TestOutcomeOfMoveCancelledBeforeBeginIsDeleted(t *testing.T) {
	c := startController(t)
	a := c.agent(t, "n1")
	topic := c.createTopic(t, "orders", 1)
	p := cluster.PartitionID{Topic: topic.ID}
	a.append(t, p, "one")
	b := c.agent(t, "n2")
	b.stop()
	c.move(t, "orders", 0, "n2")
	_, err := c.Moves.CancelMove(t.Context(), &planev1.CancelMoveRequest{Topic: "orders"})
	must.OK(t, err)
	eventually(t, "no outcome left", func() error {
		if o := c.outcomes(); len(o) > 0 {
			return fmt.Errorf("%+v", o)
		}
		return nil
	})
	if m := a.source.Marked(); len(m) != 0 {
		t.Fatalf("markers %v", m)
	}
	a.append(t, p, "two")
}
