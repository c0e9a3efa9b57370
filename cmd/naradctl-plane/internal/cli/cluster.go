package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// clusterCommand is the group of operators' commands.
func (a *app) clusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Show members, moves and status, decommission nodes, and manage the cluster",
		Long: `Inspect and manage the cluster. Any controller accepts requests and forwards them to the leader.

Start with the status, which names each problem and the command to run next:

  naradctl-plane cluster status`,
	}
	a.clientFlags(cmd)
	addGroup(cmd, "Everyday commands",
		a.statusCommand(), a.membersCommand(), a.movesCommand(), a.decommissionCommand())
	addGroup(cmd, "Control placement",
		a.planCommand(), a.moveCommand(), a.rebalanceCommand(), a.maintenanceCommand(), a.partitionCommand())
	addGroup(cmd, "Administer the control plane", a.controllersCommand(), a.settingsCommand(), a.eventsCommand(),
		a.snapshotCommand(), a.upgradeCommand(), a.accessCommand())
	return cmd
}

func (a *app) statusCommand() *cobra.Command {
	var check bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster's health, its problems and their remedies",
		Long: `Show the cluster's health, its problems and their remedies.

  OK         healthy, and nothing needs to move
  MOVING     healthy, with moves in flight
  DEGRADED   a partition, node or controller is unhealthy, quorum is at risk, or a disk is nearly full
  STALLED    a required move is blocked
  NO LEADER  a quorum of controllers must be up and connected (exit code 6)

Each entry is one cause, worst impact first, with its consequences, the next step and its page in the
manual. -o wide lists every finding instead, with alternatives and remedies that may lose data.

Agents keep serving healthy partitions without a leader, except those being moved.

For monitoring scripts, --check exits with code 3 if the cluster is DEGRADED or STALLED.`,
		Example: "  naradctl-plane cluster status\n  naradctl-plane cluster status -o wide\n" +
			"  naradctl-plane cluster status -o json | jq -r .verdict",
		RunE: func(cmd *cobra.Command, _ []string) error {
			defer a.warnOfExpiry(time.Now(), time.Now().Add(cluster.IssuerNotice))
			m, err := call(cmd.Context(), a, clients.GetClusterStatus, &planev1.GetClusterStatusRequest{})
			if err != nil {
				return suggestLocal(err)
			}
			if err := a.print(m, func(w io.Writer) { statusTable(w, m, a.wide()) }); err != nil {
				return err
			}
			if m.GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_NO_LEADER {
				why := "the controllers have no leader"
				if f := m.GetFindings(); len(f) > 0 {
					why, _, _ = strings.Cut(f[0].GetText(), ";")
				}
				return withCode(codeNoLeader, errors.New(why))
			}
			healthy := m.GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_OK ||
				m.GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_MOVING
			if check && !healthy {
				return &exitError{code: codeRefused, word: enumWord(m.GetVerdict(), "CLUSTER_VERDICT_"),
					err: errors.New("the cluster needs attention")}
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&check, "check", false, "exit with code 3 if the cluster needs attention")
	return cmd
}

func statusTable(w io.Writer, m *planev1.GetClusterStatusResponse, wide bool) {
	cmdline.Fprintln(w, strings.ToUpper(enumWord(m.GetVerdict(), "CLUSTER_VERDICT_")))
	if wide || len(m.GetGroups()) == 0 { // older controllers send no groups
		findings(w, m.GetFindings())
	} else {
		statusGroups(w, m.GetGroups())
	}
	cmdline.Fprintln(w)
	row(w, "cluster", m.GetClusterId())
	row(w, "controllers", fmt.Sprintf("%s, %s, leader %s, term %d", plural(int(m.GetVoters()), "voter"),
		plural(int(m.GetLearners()), "learner"), cmp.Or(m.GetLeader(), "none"), m.GetTerm()))
	row(w, "nodes", fmt.Sprintf("%d alive, %d dead, %d draining",
		m.GetNodesAlive(), m.GetNodesDead(), m.GetNodesDraining()))
	leaderless := m.GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_NO_LEADER
	if leaderless {
		row(w, "moves", fmt.Sprintf("%d in flight", m.GetMovesInFlight()))
	} else {
		row(w, "moves", fmt.Sprintf("%d in flight, %d blocked", m.GetMovesInFlight(), m.GetMovesBlocked()))
	}
	if e := m.GetEstimate(); e != nil {
		row(w, "estimate", estimateLine(e))
		if e.GetHint() != "" {
			row(w, "hint", e.GetHint())
		}
	}
	data := fmt.Sprintf("%s, %s", plural(int(m.GetTopics()), "topic"), plural(int(m.GetPartitions()), "partition"))
	sizes := m.GetPartitionHealth()
	if partial := sizes.GetSizeUnknown() > 0; partial || m.GetBytes() > 0 {
		data += ", " + lastReported(sizeInText(m.GetBytes(), partial), sizes.GetSizeStale() > 0)
	}
	row(w, "data", data)
	row(w, "revision", m.GetRevision())
	if leaderless {
		cmdline.Fprintln(w, "without a leader, these figures are the last that this controller knows")
	}
}

// statusGroups prints one entry for each cause. A command is on a line of its own, ready to paste.
func statusGroups(w io.Writer, groups []*planev1.StatusGroup) {
	for _, g := range groups {
		cmdline.Fprintln(w, "  "+g.GetSummary())
		for _, line := range g.GetAlso() {
			cmdline.Fprintln(w, "    also: "+line)
		}
		switch step, command := g.GetNextStep(), g.GetNextCommand(); {
		case step != "" && command != "":
			cmdline.Fprintf(w, "    next: %s:\n          %s\n", step, command)
		case step != "" || command != "":
			cmdline.Fprintln(w, "    next: "+step+command)
		}
		if g.GetRunbook() != "" {
			cmdline.Fprintln(w, "    help: "+g.GetRunbook())
		}
	}
}

// findings prints the findings. Consecutive ones with the same remedy share one line with the next command.
func findings(w io.Writer, list []*planev1.StatusFinding) {
	for i, f := range list {
		cmdline.Fprintln(w, "  "+f.GetText())
		next := f.GetNextCommand()
		if next != "" && (i+1 == len(list) || list[i+1].GetNextCommand() != next) {
			cmdline.Fprintln(w, "    next: "+next)
		}
	}
}
