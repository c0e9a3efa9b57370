package sim

import (
	"context"
	"slices"
	"strings"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// cutoversEvery selects the seeds with manual cutovers. Held moves seldom flip, so the other seeds have none.
	cutoversEvery = 5
	// olderNode ignores holds, as an agent of an earlier release does.
	olderNode cluster.NodeID = "n1"
)

// cutovers is the operator's own account of which moves must wait. It does not read the hold from the assignments.
type cutovers struct {
	// wanted holds the SetTarget commands that asked for a manual cutover, and manual the partitions where one applies.
	wanted map[targetRequest]bool
	manual map[cluster.PartitionID]bool
	// waiting moves must not freeze unless they are in requested. cancelled moves may end a partition's manual cutover.
	waiting, requested, cancelled map[moveKey]bool
	// completed counts the freezes of waiting moves that were requested.
	completed int
}

// targetRequest identifies a SetTarget command by the assignment that it expects.
type targetRequest struct {
	p     cluster.PartitionID
	epoch cluster.Epoch
	to    cluster.NodeID
}

func newCutovers() *cutovers {
	return &cutovers{
		wanted: map[targetRequest]bool{}, manual: map[cluster.PartitionID]bool{},
		waiting: map[moveKey]bool{}, requested: map[moveKey]bool{}, cancelled: map[moveKey]bool{},
	}
}

func (w *World) hasCutovers() bool { return w.Seed%cutoversEvery == 3 }

// chooseCutover returns the manual_cutover of an operator's move. Repeated requests make the same choice, because any
// of them may be the one that is applied.
func (w *World) chooseCutover(a cluster.Assignment, to cluster.NodeID) *bool {
	if !w.hasCutovers() {
		return nil
	}
	request := targetRequest{a.Partition, a.Epoch, to}
	if _, chosen := w.cutovers.wanted[request]; !chosen {
		w.cutovers.wanted[request] = w.rng.IntN(2) == 0
	}
	if !w.cutovers.wanted[request] {
		return nil
	}
	return new(true)
}

// assigned follows a change of an assignment.
func (c *cutovers) assigned(old, a cluster.Assignment, topic cluster.Topic) {
	p := a.Partition
	if old.Owner != a.Owner || !a.Moving() && c.cancelled[moveKey{p, old.MoveID}] {
		delete(c.manual, p)
	}
	if !a.Moving() || a.MoveID == old.MoveID || a.Failure.Stranded {
		return
	}
	c.manual[p] = c.manual[p] || a.Reason == "operator" && c.wanted[targetRequest{p, old.Epoch, a.Target}]
	c.waiting[moveKey{p, a.MoveID}] = c.manual[p] || topic.ManualCutover
}

// noteTopicCutover follows a change of a topic's setting. A move that has had a grant may freeze under it.
func (t *truth) noteTopicCutover(topic cluster.Topic) {
	c := t.w.cutovers
	if topic.ManualCutover == t.view.Topics[topic.ID].ManualCutover {
		return
	}
	for p, a := range t.view.Assignments {
		if p.Topic == topic.ID && a.Moving() && !c.manual[p] {
			c.waiting[moveKey{p, a.MoveID}] = topic.ManualCutover && a.Handoff == 0 && !a.Failed()
		}
	}
}

// checkCutover runs before a source freezes.
func (w *World) checkCutover(n *node, k moveKey) {
	switch c := w.cutovers; {
	case !c.waiting[k]:
	case c.requested[k]:
		c.completed++
	default:
		w.violated("cutover", "%s freezes %s for move %d, whose cutover was not requested", n.id, k.p, k.m)
	}
}

// asSeenBy returns the changes as a node's agent understands them.
func asSeenBy(n *node, news []cluster.Change) []cluster.Change {
	if n.id != olderNode {
		return news
	}
	news = slices.Clone(news)
	for i, c := range news {
		if c.Assignment != nil {
			a := *c.Assignment
			a.CutoverHeld = false
			news[i].Assignment = &a
		}
	}
	return news
}

// keepsReadyStandby reports whether a move is blocked because its cutover is manual and it could only copy files. Its
// error then advises cancelling it.
func (w *World) keepsReadyStandby(a cluster.Assignment) bool {
	to := w.node(a.Target)
	return to != nil && to.up() && slices.ContainsFunc(to.moves.Mover.Progress(), func(m cluster.MoveProgress) bool {
		return m.MoveID == a.MoveID && m.Phase == cluster.PhaseBlocked && strings.Contains(m.LastError, "ready standby")
	})
}

// cutOver switches topics between automatic and manual cutovers, and occasionally completes a held move. After the
// fault phase it completes all of them.
func (o *operator) cutOver(p *proc) {
	w := o.w
	for {
		p.sleep(w.between(200*time.Millisecond, 2*time.Second))
		if topics := w.topics(); !w.faultsOver && len(topics) > 0 && w.rng.IntN(8) == 0 {
			topic, manual := pick(w, topics), w.rng.IntN(2) == 0
			w.log("operator: manual cutover of %s %t", topic.Name, manual)
			_, _ = o.at.command(p, &storagev1.UpdateTopic{TopicId: uint64(topic.ID), ManualCutover: &manual})
		}
		for _, id := range w.partitions() {
			a := w.truth.view.Assignments[id]
			// A prepared move would wait forever for a lost destination.
			if w.faultsOver && (w.keepsReadyStandby(a) || a.Prepared() && w.lost(a.Target) && !w.lost(a.Owner)) {
				o.cancelMove(p, a)
				continue
			}
			if !a.CutoverHeld || !w.faultsOver && w.rng.IntN(4) > 0 {
				continue
			}
			w.log("operator: cut over move %d of %s", a.MoveID, id)
			w.cutovers.requested[moveKey{id, a.MoveID}] = true
			req := &planev1.CutOverMoveRequest{
				Topic: w.truth.view.Topics[id.Topic].Name, Index: id.Index, MoveId: uint64(a.MoveID),
			}
			_ = o.onLeader(p, func(ctx context.Context, c *leading.Controller) error {
				_, err := c.Moves.CutOverMove(ctx, req)
				return err
			})
		}
	}
}
