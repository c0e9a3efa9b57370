package cli

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) controllersCommand() *cobra.Command {
	list := func(cmd *cobra.Command, _ []string) error {
		return show(cmd.Context(), a, clients.ListControllers, &planev1.ListControllersRequest{}, controllersTable)
	}
	cmd := &cobra.Command{
		Use:   "controllers",
		Short: "List, add, promote and remove controllers, and transfer leadership",
		Long: `List the controllers. A new controller joins with --join, as a learner until it has caught up:

  naradctl-plane controller --name ctl-4 --listen 10.0.0.4:7400 --insecure --join 10.0.0.1:7400`,
		RunE: list,
	}
	cmd.AddCommand(
		&cobra.Command{Use: "list", Short: "List the controllers", RunE: list},
		a.addControllerCommand(), a.promoteControllerCommand(), a.removeControllerCommand(), a.transferCommand(),
	)
	return cmd
}

func controllersTable(w io.Writer, m *planev1.ListControllersResponse) {
	row(w, "NAME", "ROLE", "LEADER", "ACTIVE", "LAG", "ADDRESS", "RAFT ID")
	voters, active := 0, 0
	for _, s := range byName(m.GetControllers(), controllerName) {
		c := s.GetController()
		role := "learner"
		if !c.GetLearner() {
			role = "voter"
			voters++
			if s.GetActive() {
				active++
			}
		}
		lag := fmt.Sprint(s.GetLagEntries())
		if !s.GetActive() && s.GetLagEntries() > 0 {
			lag = "at most " + lag // it may have entries that it has not acknowledged to this leader
		}
		row(w, c.GetName(), role, yes(s.GetLeader()), yes(s.GetActive()), lag, c.GetAddress(), c.GetRaftId())
	}
	// Controllers of version 0.1 count unreachable voters as active.
	spare := max(0, min(int(m.GetFailureTolerance()), active-(voters/2+1)))
	cmdline.Fprintf(w, "term %d; %d of %s active, %d more may fail\n", m.GetTerm(), active, plural(voters, "voter"),
		spare)
}

func (a *app) addControllerCommand() *cobra.Command {
	var address, store string
	cmd := &cobra.Command{
		Use:   "add NAME --address HOST:PORT --store-id UUID",
		Short: "Admit a controller as a learner before it is started",
		Long: `Admit a controller as a learner. Use this when the controller cannot admit itself with --join, for
example because access control is enabled. The store ID is in the file store-id in the controller's data
directory. The learner becomes a voter once it has caught up.`,
		Example: "  naradctl-plane cluster controllers add ctl-4 --address 10.0.0.4:7400 --store-id 4f0c…",
		RunE: func(cmd *cobra.Command, args []string) error {
			if address == "" || store == "" {
				return withCode(codeUsage,
					errors.New("--address and --store-id must be given; or start the controller with --join, "+
						"which needs neither"))
			}
			req := &planev1.AddControllerRequest{Name: args[0], Address: address, StoreId: store}
			return show(cmd.Context(), a, clients.AddController,
				req, func(w io.Writer, m *planev1.AddControllerResponse) {
					cmdline.Fprintf(w,
						"%s is admitted as a learner (raft id %d); start it with --join; "+
							"it votes when it has caught up\n", args[0], m.GetController().GetRaftId())
				})
		},
	}
	cmd.Flags().StringVar(&address, "address", "", "host:port that the controller advertises")
	cmd.Flags().StringVar(&store, "store-id", "", "identity of its data directory")
	return cmd
}

func (a *app) promoteControllerCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "promote NAME",
		Short: "Promote a learner to voter, or report its lag",
		Long: `Promote a learner to voter. The leader does this automatically once the learner has caught up. Until
then the command is refused and reports the lag in entries.`,
		Example: "  naradctl-plane cluster controllers promote ctl-4",
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &planev1.PromoteControllerRequest{Name: args[0]}
			return show(cmd.Context(), a, clients.PromoteController,
				req, func(w io.Writer, m *planev1.PromoteControllerResponse) {
					if m.GetAlready() {
						cmdline.Fprintf(w, "%s is already a voter\n", args[0])
					} else {
						cmdline.Fprintf(w, "%s is a voter\n", args[0])
					}
				})
		},
	}
}

func (a *app) removeControllerCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Permanently remove a controller",
		Long: `Permanently remove a controller. Without --force, this is refused if fewer than min_voters would remain.
If the controller is the leader, it transfers leadership first. The removed controller exits, and its
data directory cannot be reused.`,
		Example: "  naradctl-plane cluster controllers remove ctl-4",
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &planev1.RemoveControllerRequest{Name: args[0], Force: force}
			return show(cmd.Context(), a, clients.RemoveController,
				req, func(w io.Writer, _ *planev1.RemoveControllerResponse) {
					cmdline.Fprintf(w, "controller %s was removed\n", args[0])
				})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "allow fewer voters than min_voters")
	return cmd
}

func (a *app) transferCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "transfer-leader [NAME]",
		Short: "Transfer leadership to a voter, by default the most up-to-date one",
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &planev1.TransferLeadershipRequest{}
			if len(args) == 1 {
				req.To = args[0]
			}
			return show(cmd.Context(), a, clients.TransferLeadership,
				req, func(w io.Writer, m *planev1.TransferLeadershipResponse) {
					cmdline.Fprintf(w, "%s is the leader\n", m.GetLeader())
				})
		},
	}
}

func controllerName(s *planev1.ControllerState) string { return s.GetController().GetName() }
