package sim

import (
	"context"
	"slices"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// growthEvery selects the seeds in which topics gain partitions, in both scenarios.
	growthEvery = 3
	// mostPartitions bounds a topic's growth, and with it the cost of a run.
	mostPartitions = 6
)

// growth counts what a run has covered, and is the oracle for partition counts after restores.
type growth struct {
	// added counts the added partitions, and recovered the claims that had to raise a restored count.
	added, recovered int
	// seen holds the highest count that a node has seen while it had partitions of the topic.
	seen map[nodeTopic]uint32
}

func (w *World) grows() bool { return w.Seed%growthEvery == 2 }

// predatesGrowth reports whether the node runs a release that reports the restored backup's partition counts.
func (n *node) predatesGrowth() bool { return n.w.grows() && n == n.w.nodes[0] }

func growTo(name string, count uint32) func(context.Context, *leading.Controller) error {
	return func(ctx context.Context, c *leading.Controller) error {
		_, err := c.Topics.UpdateTopic(ctx, &planev1.UpdateTopicRequest{Name: name, Partitions: &count})
		return err
	}
}

// growTopics adds partitions to random topics. Requests for followers, and outdated ones, must be refused.
func (o *operator) growTopics(p *proc) {
	w := o.w
	for p.sleep(time.Second); !w.faultsOver; p.sleep(w.between(time.Second, 8*time.Second)) {
		if topics := w.topics(); len(topics) > 0 {
			t := pick(w, topics)
			count := min(t.Partitions+1+w.rng.Uint32N(2), mostPartitions)
			p.sleep(w.between(0, time.Second))
			w.log("operator: grow %s to %d partitions", t.Name, count)
			_ = o.onLeader(p, growTo(t.Name, count))
		}
	}
}

// outdatedProducer is a client that never rereads a topic's partition count. It sends each request to the owner of the
// partition that its first key had by the old count.
func (w *World) outdatedProducer(p *proc) {
	counts := map[cluster.TopicID]uint32{}
	for ; !w.faultsOver; p.sleep(w.between(w.opts.pace, 4*w.opts.pace)) {
		if topics := w.logs(); len(topics) > 0 {
			t := pick(w, topics)
			if counts[t.ID] == 0 {
				counts[t.ID] = t.Partitions
			}
			index := dataplane.PartitionOf([]byte(w.ledger.nextID()), counts[t.ID])
			w.produce(p, "outdated", w.node(w.truth.owner(cluster.PartitionID{Topic: t.ID, Index: index})), t)
		}
	}
}

// adds reports whether a revision raises the partition count of p's topic beyond p.
func (t *truth) adds(rc cluster.RevisionChanges, p cluster.PartitionID) bool {
	old, known := t.view.Topics[p.Topic]
	return known && p.Index >= old.Partitions && slices.ContainsFunc(rc.Changes, func(c cluster.Change) bool {
		return c.Topic != nil && c.Topic.ID == p.Topic && p.Index < c.Topic.Partitions
	})
}

// checkCounts runs after a revision that changed a topic. Each topic has exactly its partitions, and a follower as many
// as its parent.
func (t *truth) checkCounts(rev cluster.Revision) {
	for _, topic := range t.w.topics() {
		_, hasLast := t.view.Assignments[cluster.PartitionID{Topic: topic.ID, Index: topic.Partitions - 1}]
		_, hasMore := t.view.Assignments[cluster.PartitionID{Topic: topic.ID, Index: topic.Partitions}]
		if !hasLast || hasMore {
			t.w.violated("growth", "revision %d: %s does not have exactly %d partitions",
				rev, topic.Name, topic.Partitions)
		}
		if parent := t.view.Topics[topic.Parent]; topic.Follows && topic.Partitions != parent.Partitions {
			t.w.violated("growth", "revision %d: %s has %d partitions, and its parent %d",
				rev, topic.Name, topic.Partitions, parent.Partitions)
		}
	}
}

// undoGrowth adds partitions and moves one of them. Half of the time it then restores a backup from before, while some
// nodes are down.
func (r *restores) undoGrowth(p *proc, t cluster.Topic) error {
	w := r.w
	for _, n := range w.nodes {
		n.boot()
	}
	p.sleep(2 * time.Second) // growth waits for all claims
	err, count := r.backUp(), min(t.Partitions+2, mostPartitions)
	w.log("operator: grow %s to %d partitions", t.Name, count)
	_ = r.command(p, growTo(t.Name, count))
	p.sleep(w.between(0, 2*time.Second))
	_ = r.command(p, func(ctx context.Context, c *leading.Controller) error {
		req := &planev1.StartMoveRequest{Topic: t.Name, Index: count - 1, To: string(pick(w, w.nodes).id)}
		_, err := c.Moves.StartMove(ctx, req)
		return err
	})
	p.sleep(w.between(0, time.Second))
	if err != nil || w.faultsOver || w.rng.IntN(2) == 0 {
		return err
	}
	for range 2 {
		r.crash(pick(w, w.nodes), w.between(time.Second, 5*time.Second))
	}
	return r.restore(r.backups[len(r.backups)-1])
}

// noteCounts records the partition counts in a node's durable topic records.
func (g *growth) noteCounts(n *node) {
	if g.seen == nil {
		g.seen = map[nodeTopic]uint32{}
	}
	for id, t := range n.evidence.topics {
		k := nodeTopic{n.id, id}
		g.seen[k] = max(g.seen[k], t.Partitions)
	}
}

// counts returns the controller's partition count of each topic.
func (c *controller) counts() map[cluster.TopicID]uint32 {
	counts := map[cluster.TopicID]uint32{}
	for _, t := range fsm.Get(c.machine, fsm.Reader.Topics) {
		counts[t.ID] = t.Partitions
	}
	return counts
}

// claim serves a node's claims, and checks that they alone bring back every count that the node had seen before it
// sent them. Deleted topics are exempt, because a node may forget them.
func (c *controller) claim(p *proc, req *planev1.ClaimPartitionsRequest, seen map[cluster.TopicID]uint32) (
	*planev1.ClaimPartitionsResponse, error,
) {
	w, before := c.w, c.counts()
	res, err := c.lead.Agents.ClaimPartitions(p.ctx(), req)
	if err != nil || w.restores == nil {
		return res, err
	}
	for _, t := range fsm.Get(c.machine, fsm.Reader.Topics) {
		if _, deleted := w.restores.deletedIn[t.ID]; !deleted && t.Partitions < seen[t.ID] {
			w.violated("growth", "%s has %d partitions after the claims of %s, which has seen %d",
				t.Name, t.Partitions, req.GetNodeId(), seen[t.ID])
		}
		if before[t.ID] > 0 && t.Partitions > before[t.ID] {
			w.growth.recovered++
		}
	}
	return res, nil
}

// seenBy returns the counts that a node's claims must recover.
func (g *growth) seenBy(n *node) map[cluster.TopicID]uint32 {
	seen := map[cluster.TopicID]uint32{}
	for k, count := range g.seen {
		if k.node == n.id && !n.predatesGrowth() {
			seen[k.topic] = count
		}
	}
	return seen
}
