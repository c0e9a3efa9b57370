package report

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// isRelocation reports whether a problem is that of a database which seems to have left its partition's directory.
func isRelocation(p *planev1.HealthProblem) bool { return remedyOf(p).Action == health.ChooseDirectory }

// relocationOf returns the relocation that a partition's owner reports, or nil.
func relocationOf(c *snapshot.Cluster, a cluster.Assignment) *planev1.HealthProblem {
	for _, p := range healthOf(c.Live.Sessions[a.Owner].Report).GetProblems() {
		if isRelocation(p) && wire.PartitionFromProto(p.GetPartition()) == a.Partition {
			return p
		}
	}
	return nil
}

// relocationRemedy returns the operator's choices for a relocated database, and the first command toward keeping the
// other directory. The steps work at every feature level, so they first end a drain or a maintenance.
func relocationRemedy(c *snapshot.Cluster, n cluster.Node, p *planev1.HealthProblem) (string, cmdline.Command) {
	name, dir := c.Name(wire.PartitionFromProto(p.GetPartition())), remedyOf(p).Argument
	if cluster.ValidateDirectory(dir) != nil {
		dir = "DIRECTORY"
	}
	next := cmdline.StoreReplace.With(name, "--node", n.ID, "--dir", dir)
	steps := fmt.Sprintf("%q", next)
	if n.Maintenance {
		next = endMaintenanceCommand(n.ID)
		steps = fmt.Sprintf("%q, then %s", next, steps)
	}
	if n.Decommissioning() {
		next = cmdline.Decommission.With(n.ID, "--cancel")
		steps = fmt.Sprintf("%q, then %s", next, steps)
	}
	return fmt.Sprintf("if %s has the current data, run %s; otherwise stop any server there, and start the database "+
		"on its own directory", dir, steps), next
}
