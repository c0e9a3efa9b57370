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
		Short: "Suspend moves to and from a node during maintenance",
		Long: `Suspend moves to and from a node during maintenance. The node keeps serving and in-flight moves
continue, but it gets no new partitions, and its own are not force-promoted while it is down.

A node in maintenance cannot be decommissioned, and a running drain waits until maintenance ends.`,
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
	start.Flags().StringVar(&reason, "reason", "", "reason to record in the audit log")
	cmd.AddCommand(start, &cobra.Command{
		Use: "stop ID", Short: "End a node's maintenance",
		Example: "  naradctl-plane cluster maintenance stop node-3",
		RunE:    func(cmd *cobra.Command, args []string) error { return set(cmd.Context(), args[0], false) },
	})
	return cmd
}
