package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/feature"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) topicUpdateCommand() *cobra.Command {
	req := &planev1.UpdateTopicRequest{}
	var rules ruleFlags
	var yes bool
	var partitions uint32
	cmd := &cobra.Command{
		Use: "update NAME", SuggestFor: []string{"alter", "edit", "set", "change", "modify"},
		Short: "Add partitions, or change a topic's retention and placement rules",
		Long: `Add partitions, or change a topic's retention and placement rules. Properties without a flag stay
unchanged.

--partitions raises the partition count of the topic and of its followers. The count cannot be lowered
again. Running clients pick up the added partitions, and existing groups read them from the start. No
data is redistributed: half or more of the keys map to another partition afterwards, so a key's new
records can be consumed before its older ones. The command asks for confirmation; scripts must pass
--yes.

A shorter --retention permanently deletes older records within seconds, whether or not they have been
consumed. Shortening requires the admin role, and asks for confirmation on a terminal. Records are
deleted in whole segments, so some can outlive the retention.

--require replaces all constraints. Partitions move off nodes that do not satisfy them, even outside
the rebalance window, unless they are pinned or balancing is off.

With --cutover manual, every move of the topic copies and stays caught up, but does not freeze its
partition before "cluster move cutover". That includes drains, balancing and the moves in flight.
--cutover auto releases the waiting moves, except those that were started with --cutover manual.

--dir sets the path at which all later moves put adopted data, so that backup tools still find the data.
The flag starts no move, and requires the admin role.

--unlogged empty lets a PostgreSQL server with unlogged tables move warm. Those tables then arrive
empty, and unlogged sequences start over, as after a crash. The flag requires the admin role.`,
		Example: `  naradctl-plane topic update orders --retention 7d --dry-run
  naradctl-plane topic update orders --partitions 12
  naradctl-plane topic update orders --require disk=nvme
  naradctl-plane topic update orders --require none --retention forever
  naradctl-plane topic update pg-main --balance off --max-pause 5s --cutover manual
  naradctl-plane topic update pg-main --dir /var/lib/postgresql/15/main`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("partitions") {
				req.Partitions = &partitions
			}
			if req.Retention == nil && req.Partitions == nil && req.Directory == nil && !rules.given() &&
				req.Cutover == planev1.Cutover_CUTOVER_UNSPECIFIED && req.EmptyUnlogged == nil {
				return withCode(codeUsage, errors.New("nothing to update: "+
					"use --partitions, --retention, --require, --balance, --max-pause, --cutover, --dir or --unlogged"))
			}
			req.Name, req.Balance, req.MaxPause = args[0], rules.balance, rules.maxPause
			if rules.require != nil {
				req.Require = new(rules.constraints())
			}
			if err := a.checkPlacementSupport(cmd.Context(), true); err != nil {
				return err
			}
			if err := a.checkCutoverSupport(cmd.Context(), req.Cutover); err != nil {
				return err
			}
			if req.Partitions != nil {
				if err := a.checkLevel(cmd.Context(), feature.TopicGrowth, "adding partitions"); err != nil {
					return err
				}
			}
			if err := a.checkDirectorySupport(cmd.Context(), req.Directory != nil); err != nil {
				return err
			}
			if req.EmptyUnlogged != nil {
				if err := a.checkLevel(cmd.Context(), feature.EmptyUnlogged, "--unlogged"); err != nil {
					return err
				}
			}
			explained := false
			if !req.DryRun && !yes {
				if err := a.confirmUpdate(cmd, req); err != nil {
					return withBlockers(err)
				}
				explained = true
			}
			return withBlockers(show(cmd.Context(), a, clients.UpdateTopic, req,
				func(w io.Writer, m *planev1.UpdateTopicResponse) {
					printTopicUpdate(w, m)
					if !explained {
						printGrowthWarning(w, m)
					}
				}))
		},
	}
	rules.register(cmd)
	f := cmd.Flags()
	f.Uint32VarP(&partitions, "partitions", "p", 0, "new number of partitions, up to 100000; cannot be lowered")
	f.Var(limitFlag{&req.Retention}, "retention", retentionHelp)
	f.Var(cutoverFlag{&req.Cutover}, "cutover", `with manual, moves wait for "cluster move cutover" before the freeze`)
	f.Var(dirFlag{&req.Directory}, "dir", `absolute path at which moves put adopted data; "default" is stores_dir`)
	f.Var(unloggedFlag{&req.EmptyUnlogged}, "unlogged", "whether moves may empty PostgreSQL's unlogged tables")
	f.BoolVar(&req.DryRun, "dry-run", false, "show what would be added, deleted or moved, and change nothing")
	f.BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return cmd
}

const retentionHelp = `how long records are kept, by record timestamp, such as 12h or 7d; 0 or "forever" keeps all`

// confirmUpdate asks before partitions are added or a retention is shortened. Without a terminal, it refuses the former
// and allows the latter.
func (a *app) confirmUpdate(cmd *cobra.Command, req *planev1.UpdateTopicRequest) error {
	terminal := interactive(cmd.InOrStdin(), a.stderr)
	if req.Partitions == nil && (req.Retention == nil || !terminal) {
		return nil
	}
	dryRun := proto.CloneOf(req)
	dryRun.DryRun = true
	m, err := call(cmd.Context(), a, clients.UpdateTopic, dryRun)
	grows, shortens := len(m.GetAdded()) > 0, m.GetRetention() != nil && terminal
	if err != nil || !grows && !shortens {
		return err
	}
	printGrowth(a.stderr, m)
	printGrowthWarning(a.stderr, m)
	if shortens {
		printRetentionEffect(a.stderr, m)
	}
	question := fmt.Sprintf("Grow %s to %d partitions", req.GetName(), req.GetPartitions())
	switch {
	case !terminal:
		return withCode(codeRefused, errors.New("adding partitions needs confirmation (override: --yes)"))
	case !grows:
		question = "Shorten the retention of " + req.GetName()
	case shortens:
		question += " and shorten its retention"
	}
	return confirm(cmd.InOrStdin(), a.stderr, question+"?")
}

func printTopicUpdate(w io.Writer, m *planev1.UpdateTopicResponse) {
	changes := cluster.ConfigChanges(wire.TopicFromProto(m.GetPrevious()), wire.TopicFromProto(m.GetTopic()))
	if len(changes) == 0 {
		cmdline.Fprintf(w, "%s already has this configuration\n", m.GetTopic().GetName())
		return
	}
	cmdline.Fprintln(w, cmdline.Join(changes, "\n"))
	printGrowth(w, m)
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
	cmdline.Fprintf(w, "%s %s (%s)\n", verb, plural(int(effect.GetRecords()), "record"), size(effect.GetBytes()))
	if groups := effect.GetLaggingGroups(); len(groups) > 0 {
		cmdline.Fprintf(w, "warning: these groups have not consumed all of them: %s\n", strings.Join(groups, ", "))
	}
	if n := effect.GetUnknownPartitions(); n > 0 {
		cmdline.Fprintf(w, "warning: %s could not be counted%s\n",
			plural(int(n), "partition"), because(joinCapped(effect.GetErrors())))
	}
}

// printTopicRules prints the properties of a topic that are not at their defaults, and its pins.
func printTopicRules(w io.Writer, m *planev1.DescribeTopicResponse) {
	defaults := cluster.Topic{}.Config()
	for i, p := range wire.TopicFromProto(m.GetTopic()).Config() {
		if p != defaults[i] {
			cmdline.Fprintf(w, ", %s %s", p.Name, p.Value)
		}
	}
	var pinned []string
	for _, as := range m.GetAssignments() {
		if as.GetPinned() {
			pinned = append(pinned, partitionName(as.GetPartition()))
		}
	}
	if len(pinned) > 0 {
		cmdline.Fprintf(w, "\npinned: %s", strings.Join(pinned, ", "))
	}
	cmdline.Fprintln(w)
}

// printBalancing tells the operator whether a topic's services can be moved automatically. t is nil if the controller
// is too old to report it.
func printBalancing(w io.Writer, t *planev1.Topic) {
	switch {
	case t == nil:
	case t.GetBalanceOff():
		cmdline.Fprintln(w, "balancing is off: only drains and manual moves relocate it")
	case t.GetTopicId() == 0:
		cmdline.Fprintln(w,
			"balancing would be on: it could be moved and restarted automatically (to prevent that: --balance off)")
	default:
		cmdline.Fprintf(w, "balancing is on: it can be moved and restarted automatically (to prevent that: %s)\n",
			cmdline.TopicUpdate.With(t.GetName(), "--balance", "off"))
	}
}
