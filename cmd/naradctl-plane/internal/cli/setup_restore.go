package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup"
)

// restoreControllers runs "setup --restore".
func restoreControllers(cmd *cobra.Command, o setup.Options, restore bool, backup string) error {
	if !restore || backup == "" && cmd.Flags().Changed("backup") {
		return withCode(codeUsage, errors.New("--backup needs --restore and a file"))
	}
	for _, flag := range []string{"stores", "remove", "rotate-ca"} {
		if cmd.Flags().Changed(flag) {
			return withCode(codeUsage, fmt.Errorf("--restore cannot be combined with --%s", flag))
		}
	}
	return setup.Restore(cmd.Context(), o, backup)
}
