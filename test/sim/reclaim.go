package sim

import (
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// newPerformer returns the agent's real Performer, connected to this node.
func (n *node) newPerformer() *nodeagent.Performer {
	return &nodeagent.Performer{
		Self: n.id, Store: checkedStore{n.all, n}, Control: control{n}, Moves: n.moves, Log: zap.NewNop(), Now: n.now,
		Resync:       time.Second,
		ReclaimAfter: func() time.Duration { return n.view.Settings.ReclaimAfter }, Situation: n.situation,
		Absence: n.absence,
		Opened: func(p cluster.PartitionID, epoch cluster.Epoch) {
			n.epochs[p] = max(n.epochs[p], epoch)
			n.w.checkOpened(n, p)
		},
		Changed: func(cluster.PartitionID) {}, // reconcile polls every partition
	}
}

func (n *node) situation(q cluster.PartitionID, copies []store.Copy) nodeagent.Situation {
	s := n.view.Situation(n.id, q)
	s.Synced, s.OpenEpoch, s.Copies = n.synced && n.resumed, n.epochs[q], copies
	return n.moves.Situation(s)
}

// reconcile periodically runs Decide and the Performer on every partition of the node.
func (n *node) reconcile(p *proc) {
	for {
		p.sleep(p.w.between(100*time.Millisecond, 500*time.Millisecond))
		copies, err := n.all.Copies()
		if err != nil {
			n.w.violated("I2", "%s: list copies: %v", n.id, err)
			return
		}
		todo := map[cluster.PartitionID]bool{}
		for _, c := range copies {
			todo[c.Partition] = true
		}
		for _, a := range n.view.Owned(n.id) {
			todo[a.Partition] = true
		}
		for q := range n.view.Outcomes {
			todo[q] = true
		}
		for _, q := range sortedKeys(todo, cluster.PartitionID.Compare) {
			n.perform(p, q)
		}
	}
}

func (n *node) perform(p *proc, q cluster.PartitionID) {
	if n.confirmed[q] == nil {
		n.confirmed[q] = nodeagent.Confirmed{}
	}
	for _, a := range nodeagent.Decide(n.situation(q, n.copiesOf(q))) {
		if a.Kind == nodeagent.ActProblem {
			// The node's view may be stale, so check the problem against the true state.
			found := n.misplaced == nil || *n.misplaced != q
			if found && n.w.truth.owner(q) == n.id && len(n.copiesOf(q)) == 0 &&
				n.view.Revision == n.w.truth.view.Revision {
				n.w.violated("I9", "%s owns %s: %s", n.id, q, a.Problem)
			}
			continue
		}
		if _, _, err := n.performer.Act(p.ctx(), q, a, n.confirmed[q]); err != nil {
			if a.Kind == nodeagent.ActOpen && n.fs.writeError() == nil && !n.w.inDirectory(q) {
				n.w.violated("I2", "%s: open %s: %v", n.id, q, err)
			}
			return
		}
	}
}

// reclaimAll periodically runs the reclaimer on the markers of finished moves.
func (n *node) reclaimAll(p *proc) {
	for {
		p.sleep(p.w.between(300*time.Millisecond, time.Second))
		for _, m := range n.moves.Source.Ended() {
			k := moveKey{m.Partition, m.MoveID}
			if n.reclaimAt[k] > n.clk.now() {
				continue
			}
			n.w.ops.mayDamageAudited(n, n.moves.Source.Latest(m))
			n.failingOwners[m.Partition] = n.w.ownerFailure(m.Partition)
			done, after, err := n.reclaimer.Step(p.ctx(), m)
			delete(n.failingOwners, m.Partition)
			if err != nil {
				n.w.log("%s reclaims %v: %v", n.id, k, err)
			}
			if !done {
				n.reclaimAt[k] = n.clk.now() + min(after, time.Second)
			}
		}
	}
}
