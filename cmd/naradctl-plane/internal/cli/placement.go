package cli

import (
	"cmp"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) labelCommand() *cobra.Command {
	req := &planev1.LabelNodeRequest{}
	cmd := &cobra.Command{
		Use:   "label ID LABEL…",
		Short: "Set or remove node labels",
		Long: `Set a node label with KEY=VALUE, or remove it with KEY-. Topics select nodes by label with --require.
Partitions move off a node that no longer satisfies their topic's constraints.

These labels survive restarts and override those from the agent's --labels flag. "cluster members"
shows the result.`,
		Example: `  naradctl-plane cluster members label node-1 disk=nvme rack=r7
  naradctl-plane cluster members label node-1 disk- --dry-run`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var pairs []string
			for item := range strings.SplitSeq(strings.Join(args[1:], ","), ",") {
				if key, ok := strings.CutSuffix(strings.TrimSpace(item), "-"); ok && !strings.Contains(key, "=") {
					req.Remove = append(req.Remove, key)
				} else {
					pairs = append(pairs, item)
				}
			}
			labels, err := cluster.ParseLabels(strings.Join(pairs, ","))
			if err != nil {
				return withCode(codeUsage, err)
			}
			if err := a.checkPlacementSupport(cmd.Context(), true); err != nil {
				return err
			}
			req.Id, req.Set = args[0], labels.Map()
			return show(cmd.Context(), a, clients.LabelNode, req, func(w io.Writer, m *planev1.LabelNodeResponse) {
				printLabels(w, m.GetNode())
				printPlacementEffect(w, m.GetPlacement(), m.GetDryRun())
			})
		},
	}
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "show what would move, and change nothing")
	return cmd
}

func printLabels(w io.Writer, n *planev1.Node) {
	cmdline.Fprintf(w, "labels of %s: %s\n", n.GetNodeId(), cmp.Or(wire.NodeFromProto(n).EffectiveLabels(), "none"))
}

// printPlacementEffect ends the output of a rule change. effect is nil if placement is unaffected.
func printPlacementEffect(w io.Writer, effect *planev1.PlacementEffect, dryRun bool) {
	if len(effect.GetMoves()) > 0 {
		cmdline.Fprintln(w)
		plannedTable(w, effect.GetMoves(), true)
	} else if effect != nil {
		cmdline.Fprintln(w, "this change moves no partitions")
	}
	blockedTable(w, effect.GetBlocked())
	if dryRun {
		cmdline.Fprintln(w, "dry run: nothing was changed")
	}
}

func (a *app) pinCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "pin TOPIC/INDEX",
		Short: "Keep the planner from moving a partition",
		Long: `Keep the planner from moving a partition. A pin also blocks a drain of its node, unless
"cluster decommission" is run with --override-pins.

A move in flight continues, and "cluster move start" still works. The partition stays pinned on its
new node. "topic describe" lists a topic's pins.`,
		Example: "  naradctl-plane cluster partition pin pg-main/0",
		RunE:    a.setPinned(true),
	}
}

func (a *app) unpinCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "unpin TOPIC/INDEX",
		Short:   "Let the planner move a pinned partition again",
		Example: "  naradctl-plane cluster partition unpin pg-main/0",
		RunE:    a.setPinned(false),
	}
}

func (a *app) setPinned(pinned bool) func(*cobra.Command, []string) error {
	return onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
		if err := a.checkPlacementSupport(cmd.Context(), true); err != nil {
			return err
		}
		req := &planev1.PinPartitionRequest{Topic: p.GetTopic(), Index: p.GetIndex(), Pinned: &pinned}
		return show(cmd.Context(), a, clients.PinPartition, req, func(w io.Writer, m *planev1.PinPartitionResponse) {
			switch as, name := m.GetAssignment(), partitionName(p); {
			case !pinned:
				cmdline.Fprintf(w, "%s is unpinned\n", name)
			case as.GetTarget() == "":
				cmdline.Fprintf(w, "%s is pinned to %s\n", name, as.GetOwner())
			default:
				cmdline.Fprintf(w, "%s is pinned, but its move to %s continues (to keep it on %s: %s)\n", name,
					as.GetTarget(), as.GetOwner(), cmdline.MoveCancel.With(name))
			}
		})
	})
}
