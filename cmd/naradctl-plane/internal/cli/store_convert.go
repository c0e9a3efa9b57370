package cli

import (
	"errors"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose"
)

func (a *app) storeConvertCommand() *cobra.Command {
	var socket string
	var external []string
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "convert DIRECTORY",
		Short: "Move a Compose project's volumes into its directory",
		Long: `Turn the named and anonymous volumes of a running Compose project into bind mounts below
DIRECTORY/volumes, so that they move with the project. Run the command as root on the project's host. It
needs no cluster.

The project is restarted once. A volume on another file system is copied while the project is stopped.
The old volumes are fenced, so that no container starts on them. If the command is interrupted,
nothing is lost: repeat it.

The bind mounts go into a new override file, and your own files are not changed. If Compose would not
read that file, the command prints the lines to add, and exits with 3. Add the lines, and repeat the
command.`,
		Example: `  sudo naradctl-plane store convert /srv/cloud --dry-run
  sudo naradctl-plane store convert /srv/cloud`,
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := filepath.Abs(args[0])
			if err == nil {
				dir, err = filepath.EvalSymlinks(dir)
			}
			if err != nil {
				return withCode(codeUsage, err)
			}
			// A lost terminal must not leave the project stopped.
			signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
			err = compose.New(socket, "").Convert(cmd.Context(), dir, external, dryRun, a.stdout)
			switch {
			case errors.As(err, new(*compose.Refusal)):
				return withCode(codeRefused, err)
			case err == nil && dryRun:
				cmdline.Fprintln(a.stdout, "dry run: nothing was changed")
			case err == nil:
				cmdline.Fprintf(a.stdout, "the project in %s is running\n", dir)
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show what would be converted")
	cmd.Flags().StringSliceVar(&external, "external", nil,
		"external volumes to convert too; no other project can use them afterwards")
	cmd.Flags().StringVar(&socket, "socket", "",
		"the engine's socket (default: $DOCKER_HOST, /run/docker.sock or /run/podman/podman.sock)")
	return cmd
}
