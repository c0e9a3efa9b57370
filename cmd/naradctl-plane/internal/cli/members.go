package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) membersCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "members [ID…]", SuggestFor: []string{"nodes", "node", "agents"},
		Short: "List the nodes with their partitions and disk use",
		Long: `List the nodes with their partitions, disk use and drain blockers. With node IDs, list only those
nodes and show the blockers of each partition.

Figures marked "stale" are the last ones that a dead or silent node reported.`,
		Example: "  naradctl-plane cluster members\n  naradctl-plane cluster members -o wide\n" +
			"  naradctl-plane cluster members node-3",
		RunE: func(cmd *cobra.Command, ids []string) error {
			m, err := a.members(cmd.Context())
			if err == nil && len(ids) > 0 {
				err = selectMembers(m, ids)
			}
			if err != nil {
				return err
			}
			return a.print(m, func(w io.Writer) { a.membersTable(w, m, len(ids) > 0) })
		},
	}
	cmd.AddCommand(a.forgetCommand(), a.labelCommand())
	return cmd
}

// selectMembers keeps the named nodes.
func selectMembers(m *planev1.ListMembersResponse, ids []string) error {
	for _, id := range ids {
		if !slices.ContainsFunc(m.GetMembers(), func(e *planev1.Member) bool { return e.GetNode().GetNodeId() == id }) {
			return cluster.NoNode(cluster.NodeID(id))
		}
	}
	m.Members = slices.DeleteFunc(m.Members, func(e *planev1.Member) bool {
		return !slices.Contains(ids, e.GetNode().GetNodeId())
	})
	return nil
}

func (a *app) members(ctx context.Context) (*planev1.ListMembersResponse, error) {
	return call(ctx, a, clients.ListMembers, &planev1.ListMembersRequest{})
}

// deadNodes returns the dead nodes. It ignores errors, because callers only use it to annotate a table.
func (a *app) deadNodes(ctx context.Context) map[string]bool {
	dead := map[string]bool{}
	m, _ := a.members(ctx)
	for _, e := range m.GetMembers() {
		dead[e.GetNode().GetNodeId()] = e.GetNode().GetStatus() == planev1.NodeStatus_NODE_STATUS_DEAD
	}
	return dead
}

func (a *app) membersTable(w io.Writer, m *planev1.ListMembersResponse, all bool) {
	row(w, append([]any{"NODE", "STATUS", "DRAINING", "OWNED", "IN", "OUT", "BYTES", "DISK FREE", "ZONE", "HEARTBEAT"},
		a.more("ADDRESS", "INCARNATION", "INGRESS", "QUARANTINE", "UNOPENED", "VOTER", "JOINED", "STORE",
			"KEEPS", "VERSION")...)...)
	for _, e := range byName(m.GetMembers(), memberName) {
		n := e.GetNode()
		sizes := e.GetPartitionHealth()
		stale := isStale(e)
		bytes := lastReported(partialSize(e.GetBytes(), sizes.GetSizeUnknown() > 0), sizes.GetSizeStale() > 0)
		free := lastReported(diskFree(e.GetDiskFreeBytes(), e.GetDiskTotalBytes()), stale)
		heartbeat, ingress, quarantined := "unknown", "", ""
		if e.GetHeartbeatAge() != nil {
			heartbeat = e.GetHeartbeatAge().AsDuration().Round(100*time.Millisecond).String() + " ago"
			ingress = lastReported(fmt.Sprintf("%d (%s)", e.GetIngressRecords(), size(e.GetIngressBytes())), stale)
			quarantined = fmt.Sprint(e.GetQuarantined())
		}
		row(w, append([]any{
			n.GetNodeId(), enumWord(n.GetStatus(), "NODE_STATUS_"), yes(n.GetDraining()), e.GetOwned(), e.GetInbound(),
			e.GetOutbound(), bytes, free, n.GetZone(), heartbeat,
		}, a.more(n.GetAddress(), n.GetIncarnation(), ingress, quarantined, e.GetUnopened(), n.GetVoter(),
			timestamp(n.GetJoinedAt()), n.GetStoreId(), storeNames(n), e.GetVersion())...)...)
	}
	for _, e := range byName(m.GetMembers(), memberName) {
		if n := e.GetNode(); len(n.GetLabels())+len(n.GetAgentLabels()) > 0 {
			printLabels(w, n)
		}
		printOtherDisks(w, e)
		if n := e.GetNode(); n.GetMaintenance() {
			cmdline.Fprintf(w, "%s is in maintenance%s\n", n.GetNodeId(), because(n.GetMaintenanceReason()))
		}
		if n := e.GetNode(); n.GetUnclaimed() {
			cmdline.Fprintf(w, "%s has not reported its copies since the restore\n", n.GetNodeId())
		}
		id := e.GetNode().GetNodeId()
		blockers := e.GetBlockers()
		if all && len(e.GetDrainBlockers()) > 0 {
			blockers = nil
			for _, b := range e.GetDrainBlockers() {
				blockers = append(blockers, b.GetText())
			}
		}
		state := "is draining"
		switch away := plural(int(e.GetAway()), "partition"); e.GetEvacuation() {
		case planev1.EvacuationState_EVACUATION_STATE_DRAINING:
			state = "is not safe to stop yet"
		case planev1.EvacuationState_EVACUATION_STATE_SAFE_TO_STOP:
			cmdline.Fprintf(w, "%s is safe to stop; %s will return\n", id, away)
		case planev1.EvacuationState_EVACUATION_STATE_RETURNING:
			state = "waits for"
			cmdline.Fprintf(w, "%s is taking back %s\n", id, away)
		}
		for _, b := range blockers {
			cmdline.Fprintf(w, "%s %s: %s\n", id, state, b)
		}
		if d := e.GetDrain(); d.GetRemainingBytes() > 0 || d.GetMovesInFlight()+d.GetMovesWaiting() > 0 {
			cmdline.Fprintf(w, "%s is draining: %s\n", id, estimateLine(d))
		}
		if n := len(e.GetDrainBlockers()); n > len(e.GetBlockers()) && !all {
			cmdline.Fprintf(w, "all blockers of %s: %s\n", id, cmdline.Members.With(id))
		}
	}
}

// isStale reports whether a node's values are from its last heartbeat before it died or fell silent.
func isStale(m *planev1.Member) bool {
	return m.GetNode().GetStatus() == planev1.NodeStatus_NODE_STATUS_DEAD ||
		slices.Contains(m.GetCauses(), string(health.OwnerSilent))
}

// diskFree formats a disk's free space, or returns "" if its size is unknown.
func diskFree(free, total uint64) string {
	if total == 0 {
		return ""
	}
	return fmt.Sprintf("%s (%d%%)", size(free), free*100/total)
}

// printOtherDisks lists a node's disks other than its data disk, which the table shows.
func printOtherDisks(w io.Writer, m *planev1.Member) {
	for k, d := range m.GetDisks() {
		if k > 0 && d.GetTotalBytes() > 0 {
			cmdline.Fprintf(w, "%s also has data on %s, with %s\n", m.GetNode().GetNodeId(), d.GetPath(),
				lastReported(diskFree(d.GetFreeBytes(), d.GetTotalBytes())+" free", isStale(m)))
		}
	}
}

// storeNames lists the stores of a node.
func storeNames(n *planev1.Node) string {
	out := "log"
	for _, s := range n.GetStores() {
		out += " " + s.GetName()
	}
	return out
}

func because(reason string) string {
	if reason == "" {
		return ""
	}
	return ": " + reason
}

func (a *app) forgetCommand() *cobra.Command {
	var accept, dryRun bool
	cmd := &cobra.Command{
		Use:   "forget ID --accept-loss",
		Short: "Remove a dead node whose disk is lost",
		Long: `Remove a dead node whose disk is lost. Its partitions are recreated, empty, on other nodes. Data that
existed only on that disk is lost, including its ingress queue. Older copies on other nodes are salvaged.

If any of the disk is still readable, even in another host, rescue the data instead: see
docs/runbooks/read-only-disk.md.

If the node owns partitions of a store, power its host off first. A dead node is only a silent agent:
its services may still accept writes, as would the recreated partitions.

The command requires --accept-loss. It is refused for a live node, and while an in-flight move has a
copy that could be promoted instead. If the disk is recovered later, start the node's agent and salvage
the records with "cluster partition adopt". A database cannot be salvaged: before you forget the node,
serve the database's standby or a backup with "store replace".`,
		Example: "  naradctl-plane cluster members forget node-3 --dry-run\n" +
			"  naradctl-plane cluster members forget node-3 --accept-loss",
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &planev1.ForgetMemberRequest{Id: args[0], AcceptLoss: accept, DryRun: dryRun}
			return withBlockers(show(cmd.Context(), a, clients.ForgetMember,
				req, func(w io.Writer, m *planev1.ForgetMemberResponse) {
					lostTable(w, args[0], m, dryRun)
				}))
		},
	}
	cmd.Flags().BoolVar(&accept, "accept-loss", false, "confirm that the node's partitions are lost")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show what would be lost without changing anything")
	return cmd
}

func lostTable(w io.Writer, id string, m *planev1.ForgetMemberResponse, dryRun bool) {
	if len(m.GetLost()) > 0 {
		row(w, "LOST", "BYTES", "BEGINS ANEW ON", "SALVAGED FROM", "COPY IN")
		for _, l := range m.GetLost() {
			row(w, partitionName(l.GetPartition()), partialSize(l.GetBytes(), l.GetSizeUnknown()), l.GetNewOwner(),
				strings.Join(l.GetSalvagedFrom(), ", "), l.GetCopyIn())
		}
	}
	for _, l := range m.GetLost() {
		if saved := l.GetMoveCopy(); saved != "" && dryRun {
			cmdline.Fprintln(w, saved)
		}
		for _, node := range l.GetKeptOn() {
			cmdline.Fprintf(w,
				"%s may have another copy of %s, newer than any backup; such a copy is kept, and once %s is "+
					"forgotten, this command lists it: %s\n", node, partitionName(l.GetPartition()), id,
				cmdline.PartitionCopies.With("--from", node))
			if dryRun && l.GetStore() != "" && l.GetMoveCopy() == "" {
				cmdline.Fprintf(w, "if that copy is listed already, serve it first, after ending any drain of %s: %s\n",
					node, cmdline.StoreReplace.With(partitionName(l.GetPartition()), "--node", node,
						"--dir", "DIRECTORY"))
			}
		}
	}
	if slices.ContainsFunc(m.GetLost(), func(l *planev1.LostPartition) bool { return l.GetStore() != "" }) {
		cmdline.Fprintf(w, "warning: %s\n", reporttext.TwoWriters(id))
	}
	defer copiesLines(w, m.GetLost())
	if dryRun {
		for _, l := range m.GetLost() {
			if l.GetStore() != "" {
				name, otherwise := partitionName(l.GetPartition()), ""
				if l.GetMoveCopy() != "" {
					otherwise = "otherwise, "
				}
				cmdline.Fprintf(w, "%sif you have a backup of %s, restore it first: %s\n", otherwise, name,
					cmdline.StoreReplace.With(name, "--node", "NODE", "--dir", "DIRECTORY"))
			}
		}
		cmdline.Fprintln(w, reporttext.RescueFirst)
		cmdline.Fprintf(w, "if its disk is permanently lost: %s\n", cmdline.MembersForget.With(id).AcceptingLoss())
		cmdline.Fprintf(w, "dry run: forgetting %s would lose %s, and any old copies and queued records on its disk; "+
			"nothing was changed\n", id, plural(len(m.GetLost()), "partition"))
		return
	}
	cmdline.Fprintf(w, "%s is forgotten; %s recreated\n", id, plural(len(m.GetLost()), "partition"))
}

// copiesLines prints the commands that restore lost partitions from their follower topics.
func copiesLines(w io.Writer, lost []*planev1.LostPartition) {
	told := map[string]bool{}
	for _, l := range lost {
		if topic := l.GetPartition().GetTopic(); l.GetCopyIn() != "" && !told[topic] {
			told[topic] = true
			cmdline.Fprintf(w, "%s has the records of %s, except those that were not replicated yet (at least %d); "+
				"after forgetting the node, restore them: %s\n", l.GetCopyIn(), topic, l.GetCopyBehind(),
				cmdline.TopicFill.With(topic, "--from", l.GetCopyIn()))
		}
	}
}

// withBlockers appends a refusal's blockers to its message.
func withBlockers(err error) error {
	e := cluster.AsError(err)
	if e == nil || len(e.Blockers) == 0 || (len(e.Blockers) == 1 && strings.Contains(e.Message, e.Blockers[0])) {
		return err
	}
	return withCode(exitCode(err), cmdline.Errorf("%w\n  %s", err, cmdline.Join(e.Blockers, "\n  ")))
}

func memberName(m *planev1.Member) string { return m.GetNode().GetNodeId() }
