package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) topicUpdateCommand() *cobra.Command {
	req := &planev1.UpdateTopicRequest{}
	var rules ruleFlags
	var yes bool
	cmd := &cobra.Command{
		Use: "update NAME", SuggestFor: []string{"alter", "edit", "set", "change", "modify"},
		Short: "Change a topic's retention and placement rules",
		Long: `Change a topic's retention and placement rules. Properties without a flag stay unchanged.

A shorter --retention permanently deletes older records within seconds, whether or not they have been
consumed. It requires the admin role, and asks for confirmation on a terminal. Records are deleted in
whole segments, so some can outlive the retention.

--require replaces all constraints. Partitions move off nodes that do not satisfy them, even outside
the rebalance window, unless they are pinned or balancing is off.`,
		Example: `  naradctl-plane topic update orders --retention 7d --dry-run
  naradctl-plane topic update orders --require disk=nvme
  naradctl-plane topic update orders --require none --retention forever
  naradctl-plane topic update pg-main --balance off --max-pause 5s`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if req.Retention == nil && !rules.given() {
				return withCode(codeUsage,
					errors.New("nothing to update: use --retention, --require, --balance or --max-pause"))
			}
			req.Name, req.Balance, req.MaxPause = args[0], rules.balance, rules.maxPause
			if rules.require != nil {
				req.Require = new(rules.constraints())
			}
			if err := a.checkPlacementSupport(cmd.Context(), true); err != nil {
				return err
			}
			if req.Retention != nil && !req.DryRun && !yes && interactive(cmd.InOrStdin(), a.stderr) {
				if err := a.confirmRetention(cmd, req); err != nil {
					return err
				}
			}
			return show(cmd.Context(), a, clients.UpdateTopic, req, printTopicUpdate)
		},
	}
	rules.register(cmd)
	f := cmd.Flags()
	f.Var(limitFlag{&req.Retention}, "retention", retentionHelp)
	f.BoolVar(&req.DryRun, "dry-run", false, "show what would be deleted or moved, and change nothing")
	f.BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return cmd
}

const retentionHelp = `how long records are kept, by record timestamp, such as 12h or 7d; 0 or "forever" keeps all`

// confirmRetention asks before a retention is shortened.
func (a *app) confirmRetention(cmd *cobra.Command, req *planev1.UpdateTopicRequest) error {
	dryRun := &planev1.UpdateTopicRequest{Name: req.GetName(), Retention: req.GetRetention(), DryRun: true}
	m, err := call(cmd.Context(), a, clients.UpdateTopic, dryRun)
	if err != nil || m.GetRetention() == nil {
		return err
	}
	printRetentionEffect(a.stderr, m)
	return confirm(cmd.InOrStdin(), a.stderr, "Shorten the retention of "+req.GetName()+"?")
}

func printTopicUpdate(w io.Writer, m *planev1.UpdateTopicResponse) {
	changes := cluster.ConfigChanges(wire.TopicFromProto(m.GetPrevious()), wire.TopicFromProto(m.GetTopic()))
	if len(changes) == 0 {
		fmt.Fprintf(w, "%s already has this configuration\n", m.GetTopic().GetName())
		return
	}
	fmt.Fprintln(w, strings.Join(changes, "\n"))
	if m.GetRetention() != nil {
		printRetentionEffect(w, m)
	}
	printPlacementEffect(w, m.GetPlacement(), m.GetDryRun())
}

func printRetentionEffect(w io.Writer, m *planev1.UpdateTopicResponse) {
	effect, verb := m.GetRetention(), "deleting"
	if m.GetDryRun() {
		verb = "would delete"
	}
	if effect.GetUnknownPartitions() > 0 {
		verb += " at least"
	}
	fmt.Fprintf(w, "%s %s (%s)\n", verb, plural(int(effect.GetRecords()), "record"), size(effect.GetBytes()))
	if groups := effect.GetLaggingGroups(); len(groups) > 0 {
		fmt.Fprintf(w, "warning: these groups have not consumed all of them: %s\n", strings.Join(groups, ", "))
	}
	if n := effect.GetUnknownPartitions(); n > 0 {
		fmt.Fprintf(w, "warning: %s could not be counted%s\n",
			plural(int(n), "partition"), because(joinCapped(effect.GetErrors())))
	}
}

// printTopicRules prints the properties of a topic that are not at their defaults, and its pins.
func printTopicRules(w io.Writer, m *planev1.DescribeTopicResponse) {
	defaults := cluster.Topic{}.Config()
	for i, p := range wire.TopicFromProto(m.GetTopic()).Config() {
		if p != defaults[i] {
			fmt.Fprintf(w, ", %s %s", p.Name, p.Value)
		}
	}
	var pinned []string
	for _, as := range m.GetAssignments() {
		if as.GetPinned() {
			pinned = append(pinned, partitionName(as.GetPartition()))
		}
	}
	if len(pinned) > 0 {
		fmt.Fprintf(w, "\npinned: %s", strings.Join(pinned, ", "))
	}
	fmt.Fprintln(w)
}

// printBalancing tells the operator whether a topic's services can be moved automatically. t is nil if the controller
// is too old to report it.
func printBalancing(w io.Writer, t *planev1.Topic) {
	switch {
	case t == nil:
	case t.GetBalanceOff():
		fmt.Fprintln(w, "balancing is off: only drains and manual moves relocate it")
	case t.GetTopicId() == 0:
		fmt.Fprintln(w,
			"balancing would be on: it could be moved and restarted automatically (to prevent that: --balance off)")
	default:
		fmt.Fprintf(w, "balancing is on: it can be moved and restarted automatically "+
			"(to prevent that: naradctl-plane topic update %s --balance off)\n", t.GetName())
	}
}
