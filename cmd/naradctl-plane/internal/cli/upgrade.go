package cli

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) upgradeCommand() *cobra.Command {
	var finish bool
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Show the controllers' versions, and finish a rolling upgrade",
		Long: `Show the controllers' versions and whether a downgrade is still possible.

Upgrade the daemons one at a time. Until the upgrade is finished, controllers store only what the
previous version can read, so each can be downgraded. A new feature is refused until all controllers
support it. Using a new feature, or passing --finish, ends the upgrade and prevents a downgrade.`,
		Example: "  naradctl-plane cluster upgrade\n  naradctl-plane cluster upgrade --finish",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if finish {
				return show(cmd.Context(), a, clients.FinishUpgrade,
					&planev1.FinishUpgradeRequest{}, func(w io.Writer, m *planev1.FinishUpgradeResponse) {
						cmdline.Fprintf(w, "the upgrade is finished: the state uses level %d\n", m.GetLevel())
					})
			}
			return show(cmd.Context(), a, clients.GetUpgrade, &planev1.GetUpgradeRequest{}, upgradeTable)
		},
	}
	cmd.Flags().BoolVar(&finish, "finish", false,
		"enable this version's features; controllers cannot be downgraded afterwards")
	return cmd
}

func upgradeTable(w io.Writer, m *planev1.GetUpgradeResponse) {
	row(w, "CONTROLLER", "VERSION", "KNOWS LEVEL")
	behind := 0
	for _, c := range m.GetControllers() {
		version, level := cmp.Or(c.GetVersion(), "older"), fmt.Sprint(c.GetLevel())
		if c.GetError() != "" {
			version, level = "?", "does not answer: "+c.GetError()
		}
		if c.GetLevel() < m.GetNewest() {
			behind++
		}
		row(w, c.GetName(), version, level)
	}
	switch {
	case m.GetLevel() >= m.GetNewest():
		cmdline.Fprintf(w, "the state uses level %d: every controller needs a version that supports it\n", m.GetLevel())
	case behind > 0:
		cmdline.Fprintf(w,
			"the state uses level %d of %d: upgrade the other controllers; a downgrade is still possible\n",
			m.GetLevel(), m.GetNewest())
	default:
		cmdline.Fprintf(w,
			"the state uses level %d of %d: a downgrade is still possible; finish with %q\n", m.GetLevel(),
			m.GetNewest(), cmdline.Upgrade.With("--finish"))
	}
}
