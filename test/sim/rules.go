package sim

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
)

// rulesEvery selects the seeds in which retention and placement rules change. Constraints prevent many moves, so the
// other seeds run without them.
const rulesEvery = 4

// changeRules changes retentions and placement rules at random, preferably those of a moving partition.
func (o *operator) changeRules(p *proc) {
	w := o.w
	for p.sleep(time.Second); !w.faultsOver; p.sleep(w.between(50*time.Millisecond, time.Second)) {
		for _, id := range w.partitions() {
			if a := w.truth.view.Assignments[id]; a.Moving() && w.rng.IntN(2) == 0 || w.rng.IntN(20) == 0 {
				o.changeRule(p, a)
				break
			}
		}
	}
}

func (o *operator) changeRule(p *proc, a cluster.Assignment) {
	w := o.w
	name, node := w.truth.view.Topics[a.Partition.Topic].Name, string(pick(w, w.nodes).id)
	kind, on := w.rng.IntN(6), w.rng.IntN(2) == 0
	retention := pick(w, []time.Duration{0, w.between(10*time.Second, 40*time.Second)})
	require := pick(w, []string{"", "disk=nvme", "disk!=hdd"})
	labels := map[string]string{"disk": pick(w, []string{"nvme", "hdd"})}
	window := pick(w, []string{"", "Wed 12:00-12:01"})
	w.log("operator: rule change %d for %s", kind, a.Partition)
	err := o.onLeader(p, func(ctx context.Context, c *leading.Controller) (err error) {
		switch kind {
		case 0, 1:
			_, err = c.Topics.UpdateTopic(ctx, &planev1.UpdateTopicRequest{
				Name: name, Retention: durationpb.New(retention),
			})
		case 2:
			_, err = c.Topics.UpdateTopic(ctx, &planev1.UpdateTopicRequest{Name: name, Require: &require, Balance: &on})
		case 3:
			_, err = c.Nodes.LabelNode(ctx, &planev1.LabelNodeRequest{Id: node, Set: labels})
		case 4:
			_, err = c.Moves.PinPartition(ctx, &planev1.PinPartitionRequest{
				Topic: name, Index: a.Partition.Index, Pinned: &on,
			})
		default:
			settings := &planev1.Settings{RebalanceWindow: &window}
			_, err = c.Settings.UpdateSettings(ctx, &planev1.UpdateSettingsRequest{Settings: settings})
		}
		return err
	})
	if err == nil && a.Moving() {
		w.truth.ruleChanges++
	}
}

// noteRetention tracks the shortest retention that a topic has had. Any node may have applied it.
func (t *truth) noteRetention(topic cluster.Topic) {
	if shortest := t.retention[topic.ID]; topic.Retention > 0 && (shortest == 0 || topic.Retention < shortest) {
		t.retention[topic.ID] = topic.Retention
	} else if shortest > 0 && topic.Retention != shortest {
		t.extended[topic.ID] = true
	}
}

// checkRules verifies that a new move goes to an eligible node, and that the planner respects pins.
func (t *truth) checkRules(old, a cluster.Assignment) {
	if !a.Moving() || a.MoveID == old.MoveID || a.Failed() {
		return
	}
	if err := t.view.Topics[a.Partition.Topic].CheckConstraints(t.view.Nodes[a.Target]); err != nil {
		t.w.violated("placement", "move %d of %s: %v", a.MoveID, a.Partition, err)
	}
	if old.Pinned && a.Reason != "operator" {
		t.w.violated("placement", "move %d (%s) takes the pinned %s", a.MoveID, a.Reason, a.Partition)
	}
}

// outlivedExtension reports whether a move's old log rightly stays: the owner expired records by a retention that has
// since been extended, so only this copy has them. The ledger checks that the owner was allowed to.
func (w *World) outlivedExtension(m transfer.Marker) bool {
	return m.Audit == cluster.AuditFailed && w.truth.extended[m.Partition.Topic] &&
		strings.Contains(m.AuditDetail, "which has not expired")
}
