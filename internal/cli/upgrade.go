package cli

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) upgradeCommand() *cobra.Command {
	var finish bool
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "See which versions the controllers run, and finish an upgrade",
		Long: `See which versions the controllers run, and whether the way back is open.

Upgrade one daemon after the other, in any order. As long as the upgrade is not finished, the controllers
store nothing that the version before could not read, and each can be put back. What needs more answers which
controller to upgrade first. The first use of such a feature, or --finish, ends the way back.`,
		Example: "  naradctl-plane cluster upgrade\n  naradctl-plane cluster upgrade --finish",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if finish {
				return show(cmd.Context(), a, clients.FinishUpgrade, &planev1.FinishUpgradeRequest{}, func(w io.Writer, m *planev1.FinishUpgradeResponse) {
					fmt.Fprintf(w, "the upgrade is finished: the state uses level %d\n", m.GetLevel())
				})
			}
			return show(cmd.Context(), a, clients.GetUpgrade, &planev1.GetUpgradeRequest{}, upgradeTable)
		},
	}
	cmd.Flags().BoolVar(&finish, "finish", false, "let the controllers store what this version brought; older versions can't be controllers afterwards")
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
		fmt.Fprintf(w, "the state uses level %d: every controller needs a version that knows it\n", m.GetLevel())
	case behind > 0:
		fmt.Fprintf(w, "the state uses level %d of %d: upgrade the other controllers; until then each can go back\n", m.GetLevel(), m.GetNewest())
	default:
		fmt.Fprintf(w, "the state uses level %d of %d: each controller can still go back; finish with \"naradctl-plane cluster upgrade --finish\"\n", m.GetLevel(), m.GetNewest())
	}
}
