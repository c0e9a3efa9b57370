package nodeagent

import (
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// The mover learns that a node has left from a delta, or from its absence in a snapshot.
func TestMoverLearnsOfRemovedNodes(t *testing.T) {
	moves := startController(t).agent(t, "n1").moves()
	for reset, changes := range map[bool][]cluster.Change{false: {{NodeRemoved: "gone"}}, true: nil} {
		moves.Mover.ObserveNode(cluster.Node{ID: "gone"})
		moves.Tell(moves.News(NewView(), reset, changes, "n1", ""))
		if nodes := moves.Mover.ObservedNodes(); slices.Contains(nodes, "gone") {
			t.Errorf("snapshot %t: the mover still has %v", reset, nodes)
		}
	}
}
