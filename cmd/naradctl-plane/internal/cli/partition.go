package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) partitionCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "partition", Short: "Pin, verify and repair partitions, and manage their copies"}
	cmd.AddCommand(a.adoptCommand(), a.copiesCommand(), a.discardCommand())
	cmd.AddCommand(a.verifyCommand(), a.repairCommand())
	cmd.AddCommand(a.pinCommand(), a.unpinCommand())
	return cmd
}

func (a *app) adoptCommand() *cobra.Command {
	var from string
	var wait bool
	cmd := &cobra.Command{
		Use:   "adopt TOPIC/INDEX --from NODE",
		Short: "Salvage the records of a quarantined copy",
		Long: `Salvage a node's quarantined copy of a partition. The node appends the copy's records to the topic, from
the first one that the partition lacks, and then deletes the copy. No record is lost, but any later
records that the partition already has are delivered twice. A copy whose audit has failed is not deleted
if the partition already has all of its records.

If the partition's owner is unconfirmed after a controller restore, the node becomes its owner instead.`,
		Example: "  naradctl-plane cluster partition adopt orders/3 --from node-3 --wait",
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			if from == "" {
				return withCode(codeUsage, fmt.Errorf("--from must name a node (see: %s)", cmdline.Members))
			}
			lacks := a.lacksCopy(cmd.Context(), from, p) // ask first: the salvage that follows deletes the copy
			req := &planev1.AdoptPartitionRequest{Topic: p.GetTopic(), Index: p.GetIndex(), From: from}
			m, err := call(cmd.Context(), a, clients.AdoptPartition, req)
			if err != nil {
				return withBlockers(err)
			}
			if lacks && !m.GetOwner() {
				cmdline.Fprintf(a.stderr,
					"%s has no quarantined copy of %s, so there may be nothing to salvage (see: %s)\n", from,
					partitionName(p), cmdline.PartitionCopies)
			}
			retained := false
			if wait && !m.GetOwner() {
				if err := a.waitReclaimed(cmd.Context(), m.GetPartition(), m.GetMoveId()); err != nil {
					return err
				}
				left := a.copiesOf(cmd.Context(), from, p)
				retained = slices.ContainsFunc(left, (*planev1.SetAsideCopy).GetNothingRestored)
			}
			return a.print(m, func(w io.Writer) {
				switch {
				case m.GetOwner():
					cmdline.Fprintf(w, "%s is the owner of %s\n", from, partitionName(p))
				case lacks:
					cmdline.Fprintf(w, "asked %s to salvage any copy of %s (move %d)\n",
						from, partitionName(p), m.GetMoveId())
				case retained:
					cmdline.Fprintf(w,
						"%s lacks none of the records on %s, so that copy is kept with its failed audit "+
							"(see: %s)\n", partitionName(p), from, cmdline.Status)
				case wait:
					cmdline.Fprintf(w, "%s salvaged its copy of %s into the topic, and deleted the copy\n",
						from, partitionName(p))
				default:
					cmdline.Fprintf(w, "%s is salvaging its copy of %s (move %d), and then deletes it\n",
						from, partitionName(p), m.GetMoveId())
				}
			})
		}),
	}
	cmd.Flags().StringVar(&from, "from", "", "node that holds the copy")
	cmd.Flags().BoolVar(&wait, "wait", false,
		"wait until the records are salvaged and the copy is deleted, after reclaim_after")
	return cmd
}

// lacksCopy reports whether a node has confirmed that it retains no copy of a partition.
func (a *app) lacksCopy(ctx context.Context, node string, p *planev1.Partition) bool {
	m, err := call(ctx, a, clients.ListCopies, &planev1.ListCopiesRequest{NodeId: node})
	return err == nil && len(m.GetUnheard()) == 0 &&
		!slices.ContainsFunc(m.GetCopies(), func(c *planev1.SetAsideCopy) bool {
			return c.GetPartition().GetTopic() == p.GetTopic() && c.GetPartition().GetIndex() == p.GetIndex()
		})
}

// copiesOf lists the retained copies of a partition on one node, or on all. It serves only for advice, so it returns
// nothing after an error.
func (a *app) copiesOf(ctx context.Context, node string, p *planev1.Partition) []*planev1.SetAsideCopy {
	m, _ := call(ctx, a, clients.ListCopies, &planev1.ListCopiesRequest{NodeId: node})
	return slices.DeleteFunc(m.GetCopies(), func(c *planev1.SetAsideCopy) bool {
		return c.GetPartition().GetTopic() != p.GetTopic() || c.GetPartition().GetIndex() != p.GetIndex()
	})
}

func describeCopy(c *planev1.SetAsideCopy) string {
	return fmt.Sprintf("%s keeps a copy of %s in %s (%s): %s",
		c.GetNodeId(), partitionName(c.GetPartition()), c.GetDirectory(), size(c.GetBytes()), c.GetReason())
}

// waitReclaimed waits until a move's source has released its copy.
func (a *app) waitReclaimed(ctx context.Context, p *planev1.Partition, move uint64) error {
	cmdline.Fprintln(a.stderr,
		"salvaging; the copy is deleted after reclaim_after; Ctrl-C stops waiting, not the salvage")
	shown := newProgress(a.stderr)
	return a.await(ctx, func(ctx context.Context) (bool, error) {
		m, err := a.readMove(ctx, p, move)
		if o := m.GetOutcome(); o != nil {
			a.explainDelay(ctx, shown, partitionName(p), o.GetSource(), m.GetAssignment().GetOwner())
		}
		return err == nil && m.GetOutcome() == nil, err
	}, func(context.Context) error {
		return withCode(codeTimeout, errors.New("stopped waiting; the salvage continues"))
	})
}

func (a *app) copiesCommand() *cobra.Command {
	req := &planev1.ListCopiesRequest{}
	cmd := &cobra.Command{
		Use:   "copies",
		Short: "List old, quarantined and staged copies",
		Long: `List the copies that moves, promotions and host failures have left on nodes that do not serve them.
The copy of a running move is listed while its owner is dead or damaged.

Most copies are deleted automatically once the new owner serves the partition. A copy marked KEPT may
hold data that exists nowhere else, and stays until you recover or discard it. The command prints both
choices.`,
		Example: "  naradctl-plane cluster partition copies --from node-3",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var listed []*planev1.SetAsideCopy
			err := show(cmd.Context(), a, clients.ListCopies, req, func(w io.Writer, m *planev1.ListCopiesResponse) {
				copiesTable(w, m)
				listed = m.GetCopies()
			})
			printAdvice(a.stderr, listed)
			return err
		},
	}
	cmd.Flags().StringVar(&req.NodeId, "from", "", "list only this node's copies")
	return cmd
}

// maxAdvice bounds the retained copies for which "partition copies" prints advice.
const maxAdvice = 10

// printAdvice prints what can be done about the first retained copies.
func printAdvice(w io.Writer, copies []*planev1.SetAsideCopy) {
	printed := 0
	for _, c := range copies {
		if c.GetAdvice() != "" && printed < maxAdvice {
			cmdline.Fprintf(w, "copy %d of %s on %s: %s\n",
				c.GetIdentity(), partitionName(c.GetPartition()), c.GetNodeId(), c.GetAdvice())
			printed++
		}
	}
}

func copiesTable(w io.Writer, m *planev1.ListCopiesResponse) {
	if len(m.GetCopies()) > 0 {
		row(w, "PARTITION", "NODE", "COPY", "BYTES", "AGE", "KEPT", "REASON", "DIRECTORY")
	}
	for _, c := range m.GetCopies() {
		age := ""
		if c.GetSince() != nil {
			age = duration(durationpb.New(time.Since(c.GetSince().AsTime())))
		}
		row(w, partitionName(c.GetPartition()), c.GetNodeId(), c.GetIdentity(), size(c.GetBytes()), age,
			yes(c.GetKept()), c.GetReason(), c.GetDirectory())
	}
	if len(m.GetCopies()) == 0 {
		cmdline.Fprintln(w, "no quarantined copies")
	}
	if len(m.GetUnheard()) > 0 {
		cmdline.Fprintf(w, "copies on %s are unknown: no response\n", strings.Join(m.GetUnheard(), ", "))
	}
}

func (a *app) discardCommand() *cobra.Command {
	req := &planev1.RemoveCopyRequest{}
	yes := false
	cmd := &cobra.Command{
		Use:   "discard TOPIC/INDEX --from NODE",
		Short: "Permanently delete a quarantined copy",
		Long: `Permanently delete a copy that "cluster partition copies" marks as kept. Data that exists only in that
copy is lost.

This is refused for the owner's copy, for a copy that is in use or about to be deleted automatically, and
while the owner is not serving the partition, because the copy may be the last usable one.`,
		Example: "  naradctl-plane cluster partition discard redis-main/0 --from node-1",
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			req.Topic, req.Index = p.GetTopic(), p.GetIndex()
			if req.GetNodeId() == "" {
				return withCode(codeUsage,
					fmt.Errorf("--from must name a node (see: %s)", cmdline.PartitionCopies))
			}
			if !yes {
				printAdvice(a.stderr, slices.DeleteFunc(a.copiesOf(cmd.Context(), req.GetNodeId(), p),
					func(c *planev1.SetAsideCopy) bool { return req.Identity != 0 && c.GetIdentity() != req.Identity }))
				question := fmt.Sprintf("Delete the copy of %s on %s? Data that exists only there is lost.",
					partitionName(p), req.GetNodeId())
				if !interactive(cmd.InOrStdin(), a.stderr) {
					return withCode(codeRefused,
						fmt.Errorf("the copy of %s on %s would be permanently deleted, with any data that exists "+
							"only there (override: --yes)", partitionName(p), req.GetNodeId()))
				}
				if err := confirm(cmd.InOrStdin(), a.stderr, question); err != nil {
					return err
				}
			}
			return withBlockers(show(cmd.Context(), a, clients.RemoveCopy,
				req, func(w io.Writer, m *planev1.RemoveCopyResponse) {
					cmdline.Fprintf(w, "the copy of %s on %s is removed: %s in %s\n",
						partitionName(p), req.GetNodeId(), size(m.GetCopy().GetBytes()), m.GetCopy().GetDirectory())
				}))
		}),
	}
	cmd.Flags().StringVar(&req.NodeId, "from", "", "node that holds the copy")
	cmd.Flags().Uint64Var(&req.Identity, "copy", 0, "the value of the COPY column, if the node has several copies")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return cmd
}
