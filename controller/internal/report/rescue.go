package report

import (
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// awaitsRescue reports whether a move has halted because its source cannot read one of the service's files.
func awaitsRescue(c *snapshot.Cluster, a cluster.Assignment) bool {
	return a.Moving() && reportedMoveRemedy(c, a).Action == cluster.RescueFiles
}

// rescueRemedy returns the next command of a rescue. Maintenance comes first, because the agent would otherwise restart
// the service while its files are copied.
func rescueRemedy(c *snapshot.Cluster, a cluster.Assignment) cmdline.Command {
	if owner, _ := c.Node(a.Owner); !owner.Maintenance {
		return cmdline.MaintenanceStart.With(a.Owner)
	}
	return cmdline.StoreReplace.With(c.Name(a.Partition), "--node", a.Owner, "--dir", "DIRECTORY")
}

// pendingRescue returns a partition of a node whose move awaits a rescue, or nil.
func pendingRescue(c *snapshot.Cluster, node cluster.NodeID) *cluster.Assignment {
	for i, a := range c.Assignments {
		if a.Owner == node && awaitsRescue(c, a) {
			return &c.Assignments[i]
		}
	}
	return nil
}
