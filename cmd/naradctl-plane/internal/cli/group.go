package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/console"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

func (a *app) groupCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "group", Short: "List, reset and delete consumer groups"}
	a.clientFlags(cmd)
	cmd.AddCommand(a.groupListCommand(), a.groupResetCommand(), a.groupDeleteCommand())
	return cmd
}

func groupTable(w io.Writer, m *nodev1.ListGroupsResponse) {
	row(w, "GROUP", "PARTITIONS", "NOT ACKNOWLEDGED", "IDLE")
	for _, g := range byName(m.GetGroups(), (*nodev1.ConsumerGroup).GetGroup) {
		row(w, g.GetGroup(), g.GetPartitions(), atLeast(g.GetLeft(), len(m.GetUnavailable()) > 0),
			duration(g.GetIdle()))
	}
}

// reportUncounted explains what the lag includes and what it omits.
func (a *app) reportUncounted(m *nodev1.ListGroupsResponse) {
	if n := m.GetQueued(); n > 0 && len(m.GetGroups()) > 0 {
		cmdline.Fprintf(a.stderr, "the lag includes %s in ingress queues\n", plural(int(n), "record"))
	}
	if len(m.GetUnavailable()) > 0 {
		cmdline.Fprintf(a.stderr, "the list is incomplete: %s\n", joinCapped(m.GetUnavailable()))
	}
}

// reportBlocking names the records that hold groups back.
func (a *app) reportBlocking(topic string, groups []*nodev1.ConsumerGroup) {
	if a.output == "json" || a.output == "yaml" {
		return
	}
	for _, g := range groups {
		for _, b := range g.GetBlocking() {
			text := fmt.Sprintf("%s: the oldest unacknowledged record of %s is offset %d",
				g.GetGroup(), cluster.FormatPartition(topic, b.GetPartition()), b.GetOffset())
			if n := b.GetDeliveryCount(); n > 0 {
				text += ", delivered " + plural(int(n), "time")
			}
			if b.GetStalled() {
				text += "; no new records are delivered until some are acknowledged"
			}
			cmdline.Fprintln(a.stderr, text)
		}
	}
}

func (a *app) groupListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list TOPIC",
		Short: "List a topic's consumer groups",
		Long: `List a topic's consumer groups, with the number of partitions that they have read, their unacknowledged
records (lag) and their idle time in whole minutes. The lag covers all partitions and ingress queues.
While a node's records cannot be counted, the lag is shown as "at least".

Records that hold a group back are named on standard error; read them with "topic peek".`,
		Example: "  naradctl-plane group list orders",
		RunE: func(cmd *cobra.Command, args []string) error {
			m, err := call(cmd.Context(), a, clients.ListGroups, &nodev1.ListGroupsRequest{Topic: args[0]})
			if err != nil {
				return err
			}
			console.QualifyLag(m)
			if err := a.print(m, func(w io.Writer) { groupTable(w, m) }); err != nil {
				return err
			}
			a.reportBlocking(args[0], m.GetGroups())
			a.reportUncounted(m)
			return nil
		},
	}
	a.agentFlag(cmd)
	return cmd
}

func (a *app) groupDeleteCommand() *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use: "delete TOPIC GROUP", SuggestFor: []string{"remove", "rm", "drop"},
		Short: "Delete a consumer group",
		Long: `Delete a consumer group and its acknowledgements. The records are kept. If the group is used again, it starts
at the oldest record of each partition. Use --dry-run to see how long it has been idle.`,
		Example: "  naradctl-plane group delete orders billing --dry-run\n  naradctl-plane group delete orders billing",
		RunE: func(cmd *cobra.Command, args []string) error {
			topic, group := args[0], args[1]
			if dryRun {
				return a.wouldDelete(cmd.Context(), topic, group)
			}
			m, err := call(cmd.Context(), a, clients.DeleteGroup,
				&nodev1.DeleteGroupRequest{Topic: topic, Group: group})
			if err != nil {
				return err
			}
			if len(m.GetUnavailable()) > 0 {
				return fmt.Errorf(
					"%s was deleted on %s and may remain on others; repeat the command when they are available: %s",
					group, plural(int(m.GetPartitions()), "partition"), strings.Join(m.GetUnavailable(), "; "))
			}
			return a.print(m, func(w io.Writer) {
				cmdline.Fprintf(w, "deleted %s on %s\n", group, plural(int(m.GetPartitions()), "partition"))
			})
		},
	}
	a.agentFlag(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the group without deleting it")
	return cmd
}

// wouldDelete prints the group that would be deleted.
func (a *app) wouldDelete(ctx context.Context, topic, group string) error {
	m, err := call(ctx, a, clients.ListGroups, &nodev1.ListGroupsRequest{Topic: topic})
	if err != nil {
		return err
	}
	m.Groups = slices.DeleteFunc(m.Groups, func(g *nodev1.ConsumerGroup) bool { return g.GetGroup() != group })
	if len(m.Groups) == 0 && len(m.GetUnavailable()) == 0 {
		return cluster.NoGroup(topic, group)
	}
	console.QualifyLag(m)
	defer a.reportUncounted(m)
	return a.print(m, func(w io.Writer) { groupTable(w, m) })
}

func (a *app) groupResetCommand() *cobra.Command {
	var (
		to         string
		partitions []int
		dryRun     bool
	)
	cmd := &cobra.Command{
		Use: "reset TOPIC GROUP --to start|end|OFFSET|TIME", SuggestFor: []string{"seek", "rewind", "set"},
		Short: "Rewind or advance a consumer group",
		Long: `Rewind or advance a consumer group on all or some partitions. --to sets the next record to deliver:

  start, earliest        the oldest record of each partition
  end, latest            the next record to be produced
  1234                   the record at this offset
  2h                     the first record of the last two hours
  2026-01-31T08:00:00Z   the first record produced at or after this time

All records from there on are delivered, including those already acknowledged. Use --dry-run to see how many
would be repeated or skipped.

Consumers may keep running. Their outstanding receipts become invalid, and those records are delivered again
unless they precede the new position. A group that does not exist is created at the position.`,
		Example: `  naradctl-plane group reset orders billing --to start --dry-run
  naradctl-plane group reset orders billing --to 2h
  naradctl-plane group reset orders billing --to 1234 --partition 3`,
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &nodev1.ResetGroupRequest{Topic: args[0], Group: args[1], DryRun: dryRun}
			if err := setPosition(req, to, time.Now()); err != nil {
				return withCode(codeUsage, err)
			}
			for _, i := range partitions {
				if i < 0 || i >= cluster.MaxPartitions {
					return withCode(codeUsage, fmt.Errorf("--partition %d: there is no such partition", i))
				}
				req.Partitions = append(req.Partitions, uint32(i))
			}
			return a.resetGroup(cmd.Context(), req)
		},
	}
	a.agentFlag(cmd)
	f := cmd.Flags()
	f.StringVar(&to, "to", "", "new position: start, end, an offset, a time in RFC 3339, or a duration ago, such as 2h")
	f.IntSliceVarP(&partitions, "partition", "p", nil, "only these partitions, such as 0,3")
	f.BoolVar(&dryRun, "dry-run", false, "show how many records would be repeated or skipped")
	// This cannot fail, because the flag exists.
	_ = cmd.RegisterFlagCompletionFunc("to",
		cobra.FixedCompletions([]string{"start", "end"}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// setPosition parses --to into req.
func setPosition(req *nodev1.ResetGroupRequest, to string, now time.Time) error {
	switch strings.ToLower(to) {
	case "":
		return errors.New("--to is required: start, end, an offset or a time")
	case "start", "earliest":
		req.To = &nodev1.ResetGroupRequest_Start{Start: true}
		return nil
	case "end", "latest":
		req.To = &nodev1.ResetGroupRequest_End{End: true}
		return nil
	}
	if n, err := strconv.ParseUint(to, 10, 64); err == nil {
		req.To = &nodev1.ResetGroupRequest_Offset{Offset: n}
		return nil
	}
	t, err := parseSince(to, now)
	if err != nil {
		return fmt.Errorf("--to %q: must be start, end, an offset such as 1234, "+
			"a time such as %s, or a duration ago, such as 2h", to, now.UTC().Format(time.RFC3339))
	}
	req.To = &nodev1.ResetGroupRequest_Time{Time: timestamppb.New(t)}
	return nil
}

func (a *app) resetGroup(ctx context.Context, req *nodev1.ResetGroupRequest) error {
	m, err := call(ctx, a, clients.ResetGroup, req)
	if err != nil {
		return err
	}
	var again, skipped, handedOut uint64
	var created int
	var refused obstacles
	var left int
	var reason cluster.Reason
	for _, p := range m.GetPartitions() {
		if p.GetReason() != "" {
			refused.add(fmt.Sprintf("%s/%d", req.GetTopic(), p.GetPartition()), p.GetMessage())
			left++
			reason = reasonNamed(p.GetReason())
			continue
		}
		again, skipped, handedOut = again+p.GetAgain(), skipped+p.GetSkipped(), handedOut+p.GetHandedOut()
		if p.GetCreated() {
			created++
		}
	}
	set := len(m.GetPartitions()) - left
	err = a.print(m, func(w io.Writer) {
		if set == 0 {
			return
		}
		row(w, "PARTITION", "FROM", "TO", "COME AGAIN", "PASSED OVER")
		for _, p := range m.GetPartitions() {
			if p.GetReason() == "" {
				row(w, p.GetPartition(), p.GetFrom(), p.GetTo(), p.GetAgain(), p.GetSkipped())
			}
		}
		row(w, "all", "", "", again, skipped)
	})
	if err != nil {
		return err
	}
	is, can := "is", "can"
	if req.GetDryRun() {
		is, can = "would be", "could"
	}
	if created > 0 && created == set {
		cmdline.Fprintf(a.stderr, "%s %s a new group: it does not exist on the selected partitions\n", req.GetGroup(),
			is)
	}
	if handedOut > 0 {
		cmdline.Fprintf(a.stderr, "consumers hold %s that they %s no longer acknowledge\n",
			plural(int(handedOut), "record"), can)
	}
	if left > 0 {
		return cluster.Errorf(reason, "%s was not reset on %s: %s", req.GetGroup(), plural(left, "partition"), refused)
	}
	return nil
}

// reasonNamed returns the reason with that name. An unknown name is treated as an internal error.
func reasonNamed(name string) cluster.Reason {
	for _, r := range cluster.Reasons() {
		if r.String() == name {
			return r
		}
	}
	return cluster.ReasonBug
}
