package cli

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/gatekeeper"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/gate"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// gateCommand returns the hidden command that asks whether a managed database may start on this host. It runs as the
// ExecCondition of the database's own unit: after an error, systemd skips the start without failing the unit.
func (a *app) gateCommand() *cobra.Command {
	return &cobra.Command{
		Use: gate.Command + " FILE", Hidden: true,
		Short: "Decide whether systemd may start a managed database",
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), gatekeeper.Patience)
			defer cancel()
			g := gate.At(args[0])
			err := g.Pass(func(q gate.Question) error { return gatekeeper.Ask(ctx, q) })
			if err == nil {
				return nil
			}
			advice := "the agent starts it once that is allowed; see: " + cmdline.Status.String()
			if errors.Is(err, gate.ErrClosed) {
				advice = fmt.Sprintf("see %q; to use the unit for other data, remove %s and reload systemd",
					cmdline.Status, filepath.Join(hostcmd.UnitDir, g.Unit()+".d", gate.DropIn))
			}
			return withCode(codeRefused, cmdline.Errorf("%s is not started, because %w\n%s", g.Unit(), err, advice))
		},
	}
}
