package sim

import (
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// verdict identifies the MarkDead proposals for one incarnation in one raft term. It includes the store, because a node
// that rejoins with an empty disk reuses incarnation numbers.
type verdict struct {
	node        cluster.NodeID
	store       cluster.StoreID
	incarnation uint64
	term        uint64
}

// verdictOn returns the key of a verdict that this controller would propose now.
func (c *controller) verdictOn(id string, incarnation uint64) verdict {
	v := verdict{node: cluster.NodeID(id), incarnation: incarnation, term: c.driver.Status().GetTerm()}
	c.machine.Read(func(r fsm.Reader) {
		n, _ := r.Node(v.node)
		v.store = n.StoreID
	})
	return v
}

// noteVerdict records command if it is a MarkDead. The caller calls dropped if raft refuses the proposal.
func (c *controller) noteVerdict(command []byte) (dropped func()) {
	cmd := &storagev1.Command{}
	if err := proto.Unmarshal(command, cmd); err != nil || cmd.GetMarkDead() == nil {
		return func() {}
	}
	v := c.verdictOn(cmd.GetMarkDead().GetNodeId(), cmd.GetMarkDead().GetIncarnation())
	c.verdicts[v]++
	return func() { c.verdicts[v]-- }
}

// heartbeat serves a heartbeat and checks invariant I10: a leader that has proposed an incarnation's death does not
// renew its lease. The verdict must predate the call, because Heartbeat may block after the renewal.
func (c *controller) heartbeat(p *proc, req *planev1.HeartbeatRequest) (*planev1.HeartbeatResponse, error) {
	v := c.verdictOn(req.GetNodeId(), req.GetIncarnation())
	proposed := c.verdicts[v] > 0
	res, err := c.lead.Agents.Heartbeat(p.ctx(), proto.CloneOf(req)) // Heartbeat retains the request
	if err == nil && proposed && c.verdicts[v] > 0 && c.driver.Status().GetTerm() == v.term {
		c.w.violated("I10", "%s renews the lease of %s incarnation %d after proposing its death",
			c.host, v.node, v.incarnation)
	}
	return res, err
}
