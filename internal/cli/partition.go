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
		Short: "Bring the records of a copy on a returned or quarantined disk back",
		Long: `Bring a copy that a node holds of a partition back: its node puts every record of it into the topic
again, as new records, and removes the copy only then. Neither the present partition's records nor the
copy's are lost; those that both have are delivered twice.

After the controllers were restored from a backup, for a partition that waits for its confirmation,
the node becomes its owner instead.`,
		Example: "  naradctl-plane cluster partition adopt orders/3 --from node-3 --wait",
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			if from == "" {
				return withCode(codeUsage, errors.New("--from must name a node (see: naradctl-plane cluster members)"))
			}
			lacks := a.lacksCopy(cmd.Context(), from, p) // before it goes
			req := &planev1.AdoptPartitionRequest{Topic: p.GetTopic(), Index: p.GetIndex(), From: from}
			m, err := call(cmd.Context(), a, clients.AdoptPartition, req)
			if err != nil {
				return withBlockers(err)
			}
			if lacks && !m.GetOwner() {
				fmt.Fprintf(a.stderr, "%s knows of no copy of %s that lies aside, so nothing may come back (see: naradctl-plane cluster partition copies)\n", from, partitionName(p))
			}
			if wait && !m.GetOwner() {
				if err := a.waitReclaimed(cmd.Context(), m.GetPartition(), m.GetMoveId()); err != nil {
					return err
				}
			}
			return a.print(m, func(w io.Writer) {
				switch {
				case m.GetOwner():
					fmt.Fprintf(w, "%s is the owner of %s\n", from, partitionName(p))
				case wait:
					fmt.Fprintf(w, "what %s held of %s is in the topic again, and its copy is removed\n", from, partitionName(p))
				default:
					fmt.Fprintf(w, "%s puts what it holds of %s into the topic (move %d); its copy goes when it has\n", from, partitionName(p), m.GetMoveId())
				}
			})
		}),
	}
	cmd.Flags().StringVar(&from, "from", "", "node that holds the copy")
	cmd.Flags().BoolVar(&wait, "wait", false, "return when the records are in the topic again and the copy is removed, which is after reclaim_after")
	return cmd
}

// lacksCopy says that a node has answered which copies lie aside there, and that none is of a partition.
func (a *app) lacksCopy(ctx context.Context, node string, p *planev1.Partition) bool {
	m, err := call(ctx, a, clients.ListCopies, &planev1.ListCopiesRequest{NodeId: node})
	return err == nil && len(m.GetUnheard()) == 0 && !slices.ContainsFunc(m.GetCopies(), func(c *planev1.SetAsideCopy) bool {
		return c.GetPartition().GetTopic() == p.GetTopic() && c.GetPartition().GetIndex() == p.GetIndex()
	})
}

// waitReclaimed returns when a move's source has nothing left of it.
func (a *app) waitReclaimed(ctx context.Context, p *planev1.Partition, move uint64) error {
	return a.await(ctx, func(ctx context.Context) (bool, error) {
		m, err := a.readMove(ctx, p, move)
		return err == nil && m.GetOutcome() == nil, err
	}, func(context.Context) error {
		return withCode(codeTimeout, errors.New("stopped watching; the salvage goes on"))
	})
}

func (a *app) copiesCommand() *cobra.Command {
	req := &planev1.ListCopiesRequest{}
	cmd := &cobra.Command{
		Use:   "copies",
		Short: "List the copies that lie aside on the nodes",
		Long: `List the copies of partitions that lie on nodes which don't serve them: after moves, promotions and lost hosts.

Most go by themselves, some time after the new owner serves the partition. Those that are KEPT may have something
that nobody else has, such as what clients wrote to a host before it was lost: they take up the disk until you
remove them with "cluster partition discard".`,
		Example: "  naradctl-plane cluster partition copies --from node-3",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return show(cmd.Context(), a, clients.ListCopies, req, copiesTable)
		},
	}
	cmd.Flags().StringVar(&req.NodeId, "from", "", "one node's alone")
	return cmd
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
		row(w, partitionName(c.GetPartition()), c.GetNodeId(), c.GetIdentity(), size(c.GetBytes()), age, yes(c.GetKept()), c.GetReason(), c.GetDirectory())
	}
	if len(m.GetCopies()) == 0 {
		fmt.Fprintln(w, "no copy lies aside")
	}
	if len(m.GetUnheard()) > 0 {
		fmt.Fprintf(w, "not known of %s, which did not answer\n", strings.Join(m.GetUnheard(), ", "))
	}
}

func (a *app) discardCommand() *cobra.Command {
	req := &planev1.RemoveCopyRequest{}
	yes := false
	cmd := &cobra.Command{
		Use:   "discard TOPIC/INDEX --from NODE",
		Short: "Remove a copy that lies aside, for good",
		Long: `Remove a copy that "cluster partition copies" shows as kept, with its files. What only it has is lost then.

Refused for the copy that the owner serves, for those that go by themselves, and as long as the owner does not
serve the partition: the copy may be the best that is left.`,
		Example: "  naradctl-plane cluster partition discard redis-main/0 --from node-1",
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			req.Topic, req.Index = p.GetTopic(), p.GetIndex()
			if req.GetNodeId() == "" {
				return withCode(codeUsage, errors.New("--from must name a node (see: naradctl-plane cluster partition copies)"))
			}
			if !yes {
				question := fmt.Sprintf("Remove the copy of %s on %s? What only it has is lost.", partitionName(p), req.GetNodeId())
				if !interactive(cmd.InOrStdin(), a.stderr) {
					return withCode(codeRefused, fmt.Errorf("the copy of %s on %s would be removed for good (override: --yes)", partitionName(p), req.GetNodeId()))
				}
				if err := confirm(cmd.InOrStdin(), a.stderr, question); err != nil {
					return err
				}
			}
			return withBlockers(show(cmd.Context(), a, clients.RemoveCopy, req, func(w io.Writer, m *planev1.RemoveCopyResponse) {
				fmt.Fprintf(w, "the copy of %s on %s is removed: %s in %s\n", partitionName(p), req.GetNodeId(), size(m.GetCopy().GetBytes()), m.GetCopy().GetDirectory())
			}))
		}),
	}
	cmd.Flags().StringVar(&req.NodeId, "from", "", "node that holds the copy")
	cmd.Flags().Uint64Var(&req.Identity, "copy", 0, "which one, if the node has several: the column COPY")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return cmd
}
