package sim

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	restoring "github.com/naradctl/naradctl-plane/internal/lineage"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/nodeagent"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// evidence is the state from which a simulated agent decides what it may delete and which restored cluster it may join.
type evidence struct {
	memory restoring.Memory
	// saved and topics simulate the agent's durable records: memory in encoded form, and the topics that have local
	// partitions.
	saved  []byte
	topics map[cluster.TopicID]cluster.Topic
}

// loadEvidence completes the cached view at startup.
func (n *node) loadEvidence(cached cluster.Revision) {
	n.evidence.memory = restoring.Memory{}
	if n.evidence.saved != nil {
		if err := json.Unmarshal(n.evidence.saved, &n.evidence.memory); err != nil {
			n.w.violated("I9", "%s: %v", n.id, err)
		}
	}
	for _, t := range n.evidence.topics {
		n.view.Remember(t)
	}
	n.view.Revision = cached
}

func (n *node) saveMemory(changed bool) {
	if !changed {
		return
	}
	var err error
	if n.evidence.saved, err = json.Marshal(&n.evidence.memory); err != nil {
		n.w.violated("I9", "%s: %v", n.id, err)
	}
}

// fold applies a watch event to the view, and keeps the node's durable records up to date.
func (n *node) fold(reset bool, rev cluster.Revision, changes []cluster.Change) {
	e := &n.evidence
	n.saveMemory(e.memory.Observe(n.view.Lineage(), reset, changes))
	n.view.Fold(reset, rev, changes)
	n.saveMemory(e.memory.ConfirmRestore(n.view.Lineage(), n.id))
	if e.topics == nil {
		e.topics = map[cluster.TopicID]cluster.Topic{}
	}
	for _, c := range changes {
		if a := c.Assignment; a != nil && (a.Owner == n.id || a.Target == n.id) {
			e.topics[a.Partition.Topic] = cluster.Topic{}
		}
	}
	for id := range e.topics {
		if e.topics[id] = n.view.Topics[id]; e.topics[id].ID == 0 {
			delete(e.topics, id)
		}
	}
	n.w.restores.noteView(n)
	n.w.growth.noteCounts(n)
}

// describeLineage adds to a registration what lets the node join a restored cluster.
func (n *node) describeLineage(req *planev1.RegisterNodeRequest) {
	m := &n.evidence.memory
	req.ClusterId, req.OriginClusterId = string(m.Cluster), string(m.Origin)
	req.PriorRevision = uint64(m.Prior(n.view.Lineage()))
}

// join records the cluster that has registered the node, and sends the claims if it wants them.
func (n *node) join(p *proc, res *planev1.RegisterNodeResponse) error {
	n.saveMemory(n.evidence.memory.Join(cluster.ClusterID(res.GetClusterId()),
		cluster.Names[cluster.ClusterID](res.GetPredecessors()), cluster.Revision(res.GetRevision())))
	if !res.GetNode().GetUnclaimed() {
		return nil
	}
	req, err := n.claims()
	if err != nil {
		return err
	}
	seen := n.w.growth.seenBy(n)
	_, err = ask(p, n, func(p *proc, c *controller) (*planev1.ClaimPartitionsResponse, error) {
		return c.claim(p, req, seen)
	})
	return err
}

func (n *node) claims() (*planev1.ClaimPartitionsRequest, error) {
	m, held := &n.evidence.memory, n.plane.QueuedTopics()
	req := &planev1.ClaimPartitionsRequest{
		NodeId: string(n.id), Incarnation: uint64(n.inc), Last: true, SeenRevisions: m.Seen(n.view.Lineage()),
	}
	copies, err := n.all.Copies()
	if err != nil {
		return nil, err
	}
	if req.Claims, err = nodeagent.Claims(n.db, n.moves.Source, copies, held); err != nil {
		return nil, err
	}
	for _, id := range sortedKeys(n.view.Topics, cmp.Compare[cluster.TopicID]) {
		t := wire.TopicToProto(m.Remembered(n.view.Topics[id]))
		if n.predatesGrowth() {
			t.Partitions = n.view.Topics[id].Partitions
		}
		if held[id] {
			req.Topics = append(req.Topics, t)
		} else {
			req.Retentions = append(req.Retentions, t)
		}
	}
	return req, nil
}

// enforcedRetention returns the retention that the node may apply to a topic.
func (n *node) enforcedRetention(id cluster.TopicID) time.Duration {
	conditions := restoring.Conditions{Current: n.synced && n.resumed, NearlyFull: n.fs.full}
	retention, _ := n.evidence.memory.Retention(n.view.Lineage(), id, conditions)
	return retention
}

// lookUp reads a partition from the controllers of the node's own cluster.
func (n *node) lookUp(ctx context.Context, p cluster.PartitionID) (*planev1.GetAssignmentResponse, error) {
	req := &planev1.GetAssignmentRequest{TopicId: uint64(p.Topic), Index: p.Index}
	res, err := ask(procOf(ctx), n, func(p *proc, c *controller) (*planev1.GetAssignmentResponse, error) {
		return c.lead.Handoffs.GetAssignment(p.ctx(), req)
	})
	if err == nil && res.GetClusterId() != string(n.evidence.memory.Cluster) {
		err = errUnconfirmed
	}
	return res, err
}

var errUnconfirmed = cluster.Unavailable(cluster.CauseMetadataPending, "the restored state proves nothing yet")

// absence implements nodeagent.Performer.Absence.
func (n *node) absence(ctx context.Context, id cluster.TopicID) (cluster.Absence, error) {
	res, err := n.lookUp(ctx, cluster.PartitionID{Topic: id})
	return wire.AbsenceFromProto(res.GetAbsence()).Of(n.view.Topics[id]), err
}

// distrusts reports whether the agent would refuse a controller's answer about a partition.
func (n *node) distrusts(c *controller, a *cluster.Assignment, id cluster.TopicID, absence cluster.Absence) bool {
	if n.w.restores == nil {
		return false
	}
	_, remembered := n.view.Topics[id]
	return c.clusterID() != n.evidence.memory.Cluster || a != nil && a.Unconfirmed ||
		a == nil && remembered && absence.Fate == cluster.FateUnrecorded
}

// resolveMissingTopics asks about the topics that the node has data of and the view does not list.
func (n *node) resolveMissingTopics(p *proc) {
	for {
		p.sleep(p.w.between(500*time.Millisecond, 1500*time.Millisecond))
		missing := n.plane.QueuedTopics()
		for id := range n.evidence.topics {
			missing[id] = true
		}
		for _, id := range n.plane.MissingFollowers() {
			missing[id] = true
		}
		maps.DeleteFunc(missing, func(id cluster.TopicID, _ bool) bool { return n.view.Lists(id) || !n.registered })
		for _, id := range sortedKeys(missing, cmp.Compare[cluster.TopicID]) {
			if absence, err := n.absence(p.ctx(), id); err == nil && absence.AllowsDeletion() {
				if absence.AllowsDroppingQueue(n.view.Restored) && n.view.Revision >= n.evidence.memory.Joined {
					n.plane.ConfirmDeleted(id, absence.String())
				}
				if n.view.Forget(id) {
					delete(n.evidence.topics, id)
				}
			}
		}
	}
}
