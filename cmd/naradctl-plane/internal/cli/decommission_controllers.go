package cli

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// controllerNotes returns a note for each controller that will remain on a decommissioned node's host; see
// remainingControllers. The notes are advice, so a failed lookup omits them.
func (d *decommission) controllerNotes(ctx context.Context) cmdline.Message {
	controllers, err := call(ctx, d.app, clients.ListControllers, &planev1.ListControllersRequest{})
	if err != nil || len(controllers.GetControllers()) == 0 {
		return cmdline.Message{}
	}
	nodes, err := d.members(ctx)
	if err != nil {
		return cmdline.Message{}
	}
	return remainingControllers(d.ids, nodes.GetMembers(), controllers.GetControllers())
}

// remainingControllers returns a line for each controller that shares a name or a host with one of the nodes, but
// stays in the cluster because agent.voter does not link the two.
func remainingControllers(
	ids []string, nodes []*planev1.Member, controllers []*planev1.ControllerState,
) (lines cmdline.Message) {
	for _, id := range ids {
		n := &planev1.Node{NodeId: id} // an empty node may have left already
		for _, m := range nodes {
			if m.GetNode().GetNodeId() == id {
				n = m.GetNode()
			}
		}
		for _, s := range controllers {
			c := s.GetController()
			colocated := wire.NodeFromProto(n).Hosts(cluster.ControllerName(c.GetName()), c.GetAddress())
			if colocated && c.GetName() != n.GetVoter() {
				lines = cmdline.Sprintf("%snote: the controller %s (%s) stays in the cluster, because agent.voter of "+
					"%s does not name it. Before you shut down that host, take the controller out of the quorum: %s\n",
					lines, c.GetName(), c.GetAddress(), n.GetNodeId(), cmdline.ControllersRemove.With(c.GetName()))
			}
		}
	}
	return lines
}
