package cli

import (
	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/console"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) uiCommand() *cobra.Command {
	var o console.Options
	cmd := &cobra.Command{
		Use: "ui", SuggestFor: []string{"console", "web", "dashboard"},
		Short: "Serve the web console on loopback",
		Long: `Serve the web console on loopback until interrupted. The console calls the cluster with this command's
credentials, so the browser needs no certificate and gets the same permissions as the CLI.

Open the printed link to sign in. Each link works once; a new one is then printed for another browser.`,
		Example: "  naradctl-plane ui\n" +
			"  naradctl-plane ui --read-only --addr 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := a.watching(cmd.Context(), true)
			defer cancel()
			// Report a wrong address or certificate here rather than in the browser.
			if _, err := call(ctx, a, clients.GetClusterStatus, &planev1.GetClusterStatusRequest{}); err != nil {
				return err
			}
			o.Client = a.client
			o.Announce = func(link string) { cmdline.Fprintln(a.stdout, "web console (one-time link):", link) }
			stop, err := console.Start(o)
			if err != nil {
				return err
			}
			defer stop()
			<-ctx.Done()
			return nil
		},
	}
	a.clientFlags(cmd)
	cmd.Flags().StringVar(&o.Listen, "listen", "",
		"loopback host:port (default 127.0.0.1:7600, or a free port if it is taken)")
	cmd.Flags().BoolVar(&o.ReadOnly, "read-only", false, "refuse all actions")
	return cmd
}
