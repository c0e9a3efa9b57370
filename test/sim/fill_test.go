package sim

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// A deletion that was requested during the faults may take effect while the operator waits for a fill.
func TestOperatorStopsFillingFromADeletedTopic(t *testing.T) {
	w := &World{rng: rand.New(rand.NewPCG(1, 1)), dir: t.TempDir(), faultsOver: true}
	w.net, w.truth, w.ops = newNetwork(w), newTruth(w), w.newOperator()
	defer w.ops.at.life.end()
	w.addNode("n1") // it never starts, so the fill cannot complete
	w.truth.view.Fold(false, 1, []cluster.Change{
		{Topic: &cluster.Topic{ID: 2, Partitions: 1, Parent: 1, Follows: true}},
		{Assignment: &cluster.Assignment{Partition: cluster.PartitionID{Topic: 1}, Owner: "n1"}},
	})
	w.ops.fills = true
	w.ops.at.life.spawn(w.ops.fillAll)
	filled := func() bool { return w.ops.filled }
	if w.runUntil(time.Minute, filled) {
		t.Fatal("the operator gave up although the follower exists")
	}
	w.truth.view.Fold(false, 2, []cluster.Change{{TopicRemoved: 2}})
	if !w.runUntil(2*time.Minute, filled) {
		t.Fatal("the operator still waits for the deleted follower")
	}
}
