package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) moveCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "move", Short: "Start, cut over, cancel, retry or force-promote a move"}
	cmd.AddCommand(a.moveStartCommand(), a.moveCutoverCommand(), a.moveCancelCommand(), a.moveRetryCommand(),
		a.forcePromoteCommand())
	return cmd
}

func (a *app) moveStartCommand() *cobra.Command {
	var to string
	var dir *string
	var pin, wait, dryRun bool
	var cutover planev1.Cutover
	cmd := &cobra.Command{
		Use:   "start TOPIC/INDEX --to NODE",
		Short: "Move one partition to a node",
		Long: `Move one partition to a node. The node must satisfy the topic's constraints. Balancing can move the
partition again after move_cooldown; use --pin to prevent that.

A database moves warm, through its own replication, if its driver supports that.
Otherwise its files are copied.

--dry-run runs the checks on both nodes and shows the method, the expected downtime and any blockers.
For a service, the dry run also shows the current and future listen addresses, and the connected
clients. A real move prints the same notes and warnings before it starts.

--wait shows progress until the destination serves the partition, and then the measured downtime. It
warns if other hosts cannot connect to the moved service. If the partition is already moving to that
node, --wait follows that move.

--dir puts adopted data at a path of your choice, such as its current path, and later moves keep that
path. The directory must be missing or empty on the new host. --dir requires the admin role.

With --cutover manual the move copies and stays caught up, but does not freeze the partition before
"cluster move cutover". --wait then returns once the move is ready.

--dry-run and --wait exit with code 3 if the move is blocked. A blocked move stays active: once the
blocker is fixed, the move continues and cuts over automatically. To choose the time of the cutover, run
"topic update TOPIC --cutover manual" before you fix the blocker.`,
		Example: `  naradctl-plane cluster move start orders/3 --to node-2
  naradctl-plane cluster move start db/0 --to node-2 --dry-run
  naradctl-plane cluster move start db/0 --to node-2 --dir /var/lib/postgresql/15/main
  naradctl-plane cluster move start db/0 --to node-2 --wait
  naradctl-plane cluster move start db/0 --to node-2 --cutover manual`,
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			if to == "" {
				return withCode(codeUsage, fmt.Errorf("--to must name a node (see: %s)", cmdline.Members))
			}
			if dryRun && wait {
				return withCode(codeUsage, errors.New("--dry-run cannot be combined with --wait"))
			}
			if err := a.checkCutoverSupport(cmd.Context(), cutover); err != nil {
				return err
			}
			if err := a.checkDirectorySupport(cmd.Context(), dir != nil); err != nil {
				return err
			}
			if dryRun {
				return a.dryRunMove(cmd.Context(), p, to, dir)
			}
			if err := a.checkPlacementSupport(cmd.Context(), pin); err != nil {
				return err
			}
			plan, err := preview(cmd.Context(), a, clients.PlanMoves, &planev1.PlanMovesRequest{
				Topic: p.GetTopic(), Index: p.GetIndex(), To: to, Directory: dir,
			})
			if err != nil {
				return err
			}
			a.printForecasts(plan.GetRequested())
			a.warnBlocked(plan.GetRequested())
			req := &planev1.StartMoveRequest{Topic: p.GetTopic(), Index: p.GetIndex(), To: to, Pin: pin}
			req.Cutover, req.Directory = cutover, dir
			if wait {
				return a.moveAndWait(cmd.Context(), req)
			}
			return show(cmd.Context(), a, clients.StartMove, req, func(w io.Writer, m *planev1.StartMoveResponse) {
				cmdline.Fprintf(w, "%s; watch it: %s\n", startedLine(m.GetAssignment()), cmdline.Moves.With("--watch"))
			})
		}),
	}
	cmd.Flags().StringVar(&to, "to", "", "node to move to")
	cmd.Flags().Var(dirFlag{&dir}, "dir", `absolute path for adopted data on that node; "default" is its stores_dir`)
	cmd.Flags().BoolVar(&wait, "wait", false, "show progress and return when the destination serves the partition")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the method, expected downtime and blockers without moving")
	cmd.Flags().Var(cutoverFlag{&cutover}, "cutover",
		`with manual, wait for "cluster move cutover" before the freeze; the default is the topic's setting`)
	cmd.Flags().BoolVar(&pin, "pin", false, "also pin the partition, so that the planner does not move it again")
	return cmd
}

func (a *app) moveCancelCommand() *cobra.Command {
	var id uint64
	var acceptLoss bool
	cmd := &cobra.Command{
		Use:   "cancel TOPIC/INDEX",
		Short: "Cancel a move that has not completed",
		Long: `Cancel a move. Either the move is cancelled and the owner is unchanged, or it has already ended and the
command reports its outcome (exit code 3). The planner may start the move again; pause rebalancing to
prevent that. The destination deletes its copy only after the owner has confirmed that it has the same
data.

For a store's partition, cancelling also interrupts a hung stop, check or start command. If a failed
start changed the files on the destination, --accept-loss returns to the source's original copy.`,
		Example: "  naradctl-plane cluster move cancel orders/3",
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			req := &planev1.CancelMoveRequest{
				Topic: p.GetTopic(), Index: p.GetIndex(), MoveId: id, AcceptLoss: acceptLoss,
			}
			m, err := call(cmd.Context(), a, clients.CancelMove, req)
			if err != nil {
				return err
			}
			err = a.print(m, func(w io.Writer) {
				switch o := m.GetOutcome(); {
				case m.GetReturning():
					cmdline.Fprintf(w,
						"interrupting the start on %s: %s returns to %s unless the start completes first\n",
						o.GetDestination(), partitionName(p), o.GetSource())
				case m.GetCancelled() && acceptLoss && o != nil:
					cmdline.Fprintf(w, "cancelled: %s is owned by %s\n", partitionName(p), o.GetSource())
				case m.GetCancelled():
					cmdline.Fprintf(w, "cancelled: %s stays where it is\n", partitionName(p))
				}
			})
			if to := m.GetOutcome().GetDestination(); m.GetCancelled() && to != "" {
				for _, c := range a.copiesOf(cmd.Context(), to, p) {
					if c.GetOwnerInDoubt() {
						cmdline.Fprintf(a.stderr,
							"note: the owner may lack data, so %s keeps its copy in %s (see: %s)\n",
							to, c.GetDirectory(), cmdline.Status)
					}
				}
			}
			if err == nil && !m.GetCancelled() && !m.GetReturning() {
				o := m.GetOutcome()
				return withCode(codeRefused, fmt.Errorf("too late: move %d of %s had already ended (%s, from %s to %s)",
					o.GetMoveId(), partitionName(p), enumWord(o.GetKind(), "OUTCOME_KIND_"),
					o.GetSource(), o.GetDestination()))
			}
			return err
		}),
	}
	cmd.Flags().BoolVar(&acceptLoss, "accept-loss", false,
		"after a failed start, return to the original copy without any writes that the destination accepted")
	cmd.Flags().Uint64Var(&id, "move", 0, "cancel only this move ID; 0 is the current move")
	return cmd
}

func (a *app) moveRetryCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "retry TOPIC/INDEX",
		Short: "Retry a waiting, blocked or failed move now",
		Long: `Retry a move after fixing what blocked it, such as a full disk. The destination tries again with
its next heartbeat.

This also resumes a store's move that was halted after two outages or two failures of its standby,
or rolled back because the service did not start on the destination.`,
		Example: "  naradctl-plane cluster move retry orders/3",
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			return show(cmd.Context(), a, clients.RetryMove, &planev1.RetryMoveRequest{
				Topic: p.GetTopic(), Index: p.GetIndex(),
			}, func(w io.Writer, m *planev1.RetryMoveResponse) {
				v := m.GetMove()
				if v.GetProgress() == nil {
					cmdline.Fprintf(w, "retrying %s; watch it: %s\n", partitionName(p), cmdline.Moves.With("--watch"))
					return
				}
				was := enumWord(v.GetProgress().GetPhase(), "MOVE_PHASE_")
				if e := v.GetProgress().GetLastError(); e != "" {
					was += ": " + e
				}
				cmdline.Fprintf(w, "%s is retrying the move of %s (it was %s)\n",
					v.GetAssignment().GetTarget(), partitionName(p), was)
			})
		}),
	}
}

// onPartition adapts a command whose argument is TOPIC/INDEX.
func onPartition(run func(*cobra.Command, *planev1.Partition) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		i := strings.LastIndexByte(args[0], '/')
		n, err := strconv.ParseUint(args[0][i+1:], 10, 32)
		if i <= 0 || err != nil {
			return withCode(codeUsage, fmt.Errorf("%q is not a partition: write TOPIC/INDEX, such as orders/3",
				args[0]))
		}
		return run(cmd, &planev1.Partition{Topic: args[0][:i], Index: uint32(n)})
	}
}

// readMove reads a partition and one move of it.
func (a *app) readMove(ctx context.Context, p *planev1.Partition, move uint64) (*planev1.GetAssignmentResponse, error) {
	return call(ctx, a, clients.GetAssignment, &planev1.GetAssignmentRequest{
		TopicId: p.GetTopicId(), Index: p.GetIndex(), MoveId: move,
	})
}

type promotion struct {
	*app
	partition  *planev1.Partition
	name       string
	acceptLoss bool
}

// promoteWait bounds the wait for the destination's answer, unless --timeout was given.
const promoteWait = time.Minute

func (a *app) forcePromoteCommand() *cobra.Command {
	p := &promotion{app: a}
	cmd := &cobra.Command{
		Use:   "force-promote TOPIC/INDEX",
		Short: "Promote the copy of a move whose source is dead",
		Long: `Make the destination of a move the owner now, without waiting for force_promote_after. The source must
be dead, and must have responded at least once during this move.

A copy that is known to be incomplete requires --accept-loss. The reported loss is a lower bound: the
source may have acknowledged more after its last report. If the source's disk returns, the missing
records are appended to the topic.

A service's copy is never promoted this way. "store replace --standby" serves the standby of a warm move.`,
		Example: "  naradctl-plane cluster move force-promote orders/3\n" +
			"  naradctl-plane cluster move force-promote orders/3 --accept-loss",
		RunE: onPartition(func(cmd *cobra.Command, which *planev1.Partition) error {
			p.partition, p.name = which, partitionName(which)
			return p.run(cmd.Context())
		}),
	}
	cmd.Flags().BoolVar(&p.acceptLoss, "accept-loss", false, "promote the copy even if it is incomplete")
	return cmd
}

func (p *promotion) run(ctx context.Context) error {
	if !p.timeoutSet {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, promoteWait)
		defer cancel()
	}
	asked, err := call(ctx, p.app, clients.ForcePromoteMove, &planev1.ForcePromoteMoveRequest{
		Topic: p.partition.GetTopic(), Index: p.partition.GetIndex(), AcceptLoss: p.acceptLoss,
	})
	if err != nil {
		return err
	}
	// Wait for the move's outcome, or for the destination to report why it cannot promote.
	as := asked.GetMove().GetAssignment()
	began := time.Now()
	var last *planev1.MoveProgress
	return p.await(ctx, func(ctx context.Context) (bool, error) {
		m, err := p.readMove(ctx, as.GetPartition(), as.GetMoveId())
		if err == nil && m.GetMoveState() != planev1.MoveState_MOVE_STATE_CURRENT {
			return true, p.ended(as, m)
		}
		// Ignore blockers reported before the order could have arrived.
		if moves, err := p.moves(ctx, false, 0); err == nil && time.Since(began) > 2*pollInterval {
			for _, v := range moves.GetMoves() {
				if v.GetAssignment().GetMoveId() == as.GetMoveId() {
					last = v.GetProgress()
				}
			}
			switch why := last.GetLastError(); cluster.Gate(last.GetGate()) {
			case cluster.GateCompleteness:
				if !p.acceptLoss {
					return true, withCode(codeRefused, fmt.Errorf("%s is not promoted: %s (override: --accept-loss)",
						p.name, why))
				}
			case cluster.GateReached, cluster.GateIncarnation:
				return true, withCode(codeRefused,
					fmt.Errorf("%s cannot be promoted: %s: the copy may come from an earlier incarnation; restart %s, "+
						"or forget it", p.name, why, as.GetOwner()))
			}
		}
		return false, err
	}, func(context.Context) error {
		return withCode(codeTimeout,
			fmt.Errorf("%s is not promoted yet (%s); see: %s", p.name, orDash(last.GetLastError()),
				cmdline.Moves.With("-o", "wide")))
	})
}

func (p *promotion) ended(as *planev1.Assignment, m *planev1.GetAssignmentResponse) error {
	o := m.GetOutcome()
	if o.GetKind() != planev1.OutcomeKind_OUTCOME_KIND_FORCED {
		return withCode(codeRefused, fmt.Errorf("%s was not promoted: the move had a different outcome (%s)",
			p.name, enumWord(o.GetKind(), "OUTCOME_KIND_")))
	}
	return p.print(m, func(w io.Writer) {
		leo := o.GetPromotedLeo()
		cmdline.Fprintf(w, "%s is promoted: %s owns it, up to offset %d (exclusive)\n", p.name, as.GetTarget(), leo)
		// Older controllers send the lower bound only under its earlier name.
		cmdline.Fprintf(w, "lost: %s: all that %s acknowledged from offset %d onward; "+
			"they are salvaged if its disk returns\n",
			cluster.PromotionLoss(max(o.GetMissingAtLeast(), o.GetMissingAtMost())), as.GetOwner(), leo)
	})
}
