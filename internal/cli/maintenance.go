package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) maintenanceCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "maintenance",
		Short: "Leave a node alone while somebody works on it",
		Long: `Leave a node alone while somebody works on its host. No move to or from it is begun, new topics keep
off it, and what it owns is not promoted elsewhere while it is away. It serves on. Moves that are under
way go on. A drain and this exclude each other: a node in maintenance is not decommissioned, and the
drain of one that is put into maintenance waits for its end.`,
	}
	var reason string
	set := func(ctx context.Context, id string, on bool) error {
		req := &planev1.SetMaintenanceRequest{Id: id, Maintenance: on, Reason: reason}
		return show(ctx, a, clients.SetMaintenance, req, func(w io.Writer, _ *planev1.SetMaintenanceResponse) {
			if on {
				fmt.Fprintf(w, "%s is in maintenance; end it: naradctl-plane cluster maintenance stop %s\n", id, id)
			} else {
				fmt.Fprintf(w, "%s is not in maintenance any more\n", id)
			}
		})
	}
	start := &cobra.Command{
		Use: "start ID", Short: "Put a node into maintenance",
		Example: "  naradctl-plane cluster maintenance start node-3 --reason \"new memory\"",
		RunE:    func(cmd *cobra.Command, args []string) error { return set(cmd.Context(), args[0], true) },
	}
	start.Flags().StringVar(&reason, "reason", "", "note that is kept with the mark")
	cmd.AddCommand(start, &cobra.Command{
		Use: "stop ID", Short: "End a node's maintenance",
		Example: "  naradctl-plane cluster maintenance stop node-3",
		RunE:    func(cmd *cobra.Command, args []string) error { return set(cmd.Context(), args[0], false) },
	})
	return cmd
}
