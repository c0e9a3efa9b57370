package drain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// CheckVoters refuses to remove voters if fewer than minVoters would remain, or if the active ones among those that
// remain would be no quorum. force skips the first check. This member counts as active.
func CheckVoters(st consensus.Status, remove map[consensus.ID]bool, minVoters uint32, force bool) *cluster.Error {
	return checkVoters(st, remove, minVoters, force, "")
}

// checkVoters implements CheckVoters. alternative is optional advice on avoiding the removal. A refusal gives that
// advice before explaining how to override the check.
func checkVoters(
	st consensus.Status, remove map[consensus.ID]bool, minVoters uint32, force bool, alternative string,
) *cluster.Error {
	voters, left, active := 0, 0, 0
	var names []string
	for _, m := range st.Members {
		if m.Role != consensus.Voter {
			continue
		}
		voters++
		if remove[m.ID] {
			names = append(names, m.Name)
			continue
		}
		left++
		if m.Active || m.ID == st.Self {
			active++
		}
	}
	if len(names) == 0 {
		return nil
	}
	blocked := func(sentence, override string) *cluster.Error {
		switch {
		case override == "":
		case alternative == "":
			override = "; " + override
		default:
			override = "; to remove the node, " + override
		}
		return cluster.Blocked(sentence, "%s%s%s", sentence, alternative, override)
	}
	who := strings.Join(names, ", ")
	switch {
	case left == 0:
		return blocked(fmt.Sprintf("min_voters=%d, voters=%d, removing %s leaves none", minVoters, voters, who), "")
	case left < int(minVoters) && !force:
		return blocked(fmt.Sprintf("min_voters=%d, voters=%d, removing %s leaves %d", minVoters, voters, who, left),
			fmt.Sprintf("add a controller first, or accept fewer: %s",
				cmdline.SettingsSet.With(fmt.Sprintf("min_voters=%d", left))))
	case active < left/2+1:
		return blocked(fmt.Sprintf("voters=%d, removing %s leaves %d of which %d are active: no majority",
			voters, who, left, active), "")
	}
	return nil
}

// CheckStart refuses to drain nodes whose colocated voters could not be removed together with those of the nodes that
// are already draining.
func CheckStart(c *snapshot.Cluster, ids []cluster.NodeID) *cluster.Error {
	var requested, draining []cluster.Node
	for _, n := range c.Nodes {
		if slices.Contains(ids, n.ID) {
			requested = append(requested, n)
		} else if n.Decommissioning() {
			draining = append(draining, n)
		}
	}
	if len(colocatedVoters(c, requested...)) == 0 {
		return nil
	}
	remove := colocatedVoters(c, append(draining, requested...)...)
	return checkVoters(c.Consensus, remove, c.Settings.MinVoters, false, evacuationAdvice(c, requested))
}

// evacuationAdvice returns a clause that suggests evacuating the first of nodes that has a colocated voter. Unlike a
// decommission, an evacuation keeps the voter.
func evacuationAdvice(c *snapshot.Cluster, nodes []cluster.Node) string {
	n := nodes[slices.IndexFunc(nodes, func(n cluster.Node) bool { return len(colocatedVoters(c, n)) > 0 })]
	command := cmdline.MaintenanceStart.With(n.ID, "--evacuate")
	if QuorumLoss(c, n) != "" {
		return "; to empty the host now, which must keep running for the quorum: " +
			command.With("--force").String()
	}
	return "; to empty the host now: " + command.String()
}

// colocatedVoters returns the voters that leave together with nodes. With an external log there are none.
func colocatedVoters(c *snapshot.Cluster, nodes ...cluster.Node) map[consensus.ID]bool {
	if c.Consensus.Keeper != "" {
		return nil
	}
	out := map[consensus.ID]bool{}
	for _, m := range c.Consensus.Members {
		for _, n := range nodes {
			if m.Role == consensus.Voter && n.Voter != "" && m.Name == string(n.Voter) {
				out[m.ID] = true
			}
		}
	}
	return out
}
