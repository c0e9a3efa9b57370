package leader

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// recordRollbacks writes an event for each node and controller that started on an older copy of its data directory.
func (c *Controller) recordRollbacks(ctx context.Context) error {
	for _, cmd := range c.rollbackEvents() {
		if c.Level() < fsm.LevelOf(cmd) {
			return nil // some controller may not support the event
		}
		if _, err := c.Propose(ctx, cmd); err != nil {
			return err
		}
	}
	return nil
}

// rollbackEvents returns the events that have not been written yet.
func (c *Controller) rollbackEvents() []*storagev1.Command {
	var out []*storagev1.Command
	rollbacks := c.live.Rollbacks()
	members := c.backend.Status().Members // outside Read: the backend may be waiting to apply
	c.machine.Read(func(r fsm.Reader) {
		add := func(subject, reason, result string, nodes ...string) {
			// An earlier leader may have written the event.
			if list, _, _ := r.Events(0, 1, func(e cluster.Event) bool {
				return e.Kind == cluster.EventOlderCopy && e.Subject == subject && e.Reason == reason
			}); len(list) == 0 {
				out = append(out, fsm.Command(&storagev1.NoteEvent{
					Kind: uint32(cluster.EventOlderCopy), Subject: subject, Reason: reason, Result: result,
					Nodes: nodes,
				}))
			}
		}
		for _, req := range rollbacks {
			loss := report.RollbackLoss(req.GetSetBack(), r.PartitionName)
			add(req.GetNodeId(), fmt.Sprintf("start with incarnation %d", req.GetIncarnation()), loss, req.GetNodeId())
		}
		for _, m := range members {
			if m.Outdated {
				add(m.Name, "data directory "+m.StoreID, "it must be removed and join again")
			}
		}
	})
	return out
}

// rollbackEvidence identifies a node that has seen a later revision than the controllers have, which means that a
// majority of their data directories were rolled back. Only the nodes know the lost decisions, and a new decision could
// contradict them.
type rollbackEvidence struct {
	node       cluster.NodeID
	seen, have cluster.Revision
	// other is set if the node saw that revision in another restore of this cluster.
	other cluster.ClusterID
}

// String describes the problem and its remedy.
func (w *rollbackEvidence) String() string {
	if w.other != "" {
		return fmt.Sprintf("node %s has joined cluster %s, another restore of this one, and has seen revision %d; "+
			"these controllers began at %d. They refuse all changes, and agents keep serving. If that cluster is in "+
			"use, stop these controllers. Otherwise save a snapshot, stop these controllers, and restore the "+
			"snapshot with --after-revision %d", w.node, w.other, w.seen, w.have, w.seen)
	}
	return fmt.Sprintf("the controllers run on older copies of their data directories: node %s has seen revision %d, "+
		"and theirs is %d. They refuse all changes, and agents keep serving. Restore the newer directories; if the "+
		"directories are lost, save a snapshot, stop the controllers, and restore the snapshot into an empty "+
		"directory: the agents then report their partitions", w.node, w.seen, w.have)
}

func (w *rollbackEvidence) refusal() error {
	return cluster.Blocked("", "%s", w)
}

// checkRollback refuses a node that has seen a later revision than this state. From then on the controller refuses all
// changes. The caller must have confirmed leadership, so that the state is current.
func (s *AgentService) checkRollback(id cluster.NodeID, seen cluster.Revision) error {
	if w := s.rollback.Load(); w != nil {
		return w.refusal()
	}
	have := fsm.Get(s.machine, fsm.Reader.Revision)
	if seen <= have {
		return nil
	}
	w := &rollbackEvidence{node: id, seen: seen, have: have}
	if s.rollback.CompareAndSwap(nil, w) {
		s.log.Error("the controllers' state was rolled back; refusing all changes", zap.Stringer("reason", w))
	}
	return w.refusal()
}
