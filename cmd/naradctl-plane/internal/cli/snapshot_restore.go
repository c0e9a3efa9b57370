package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// packagedControllerDir is the data directory in the controller's systemd unit.
const packagedControllerDir = "/var/lib/naradctl-plane/controller"

// restoredController is the first controller of a restored cluster.
type restoredController struct{ dir, name, advertise, backend string }

// explainRestore prints what the restore of a backup has reset, and the commands that complete it.
func (a *app) explainRestore(file string, c restoredController) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	b, err := fsm.InspectBackup(f)
	if err != nil {
		return err
	}
	for _, line := range b.Recovery.Resets(b.Access.Enforced) {
		cmdline.Fprintln(a.stdout, "reset:", line)
	}
	for _, line := range c.nextSteps(b) {
		cmdline.Fprintln(a.stdout, "next:", line)
	}
	return nil
}

// nextSteps returns the instructions that start the restored controller and rejoin the other controllers. It infers
// from the data directory whether systemd is used, and from the backup whether TLS is.
func (c restoredController) nextSteps(b fsm.BackupContents) (steps []string) {
	// The error can be ignored: dir is then empty, which selects the command for a shell instead of systemd.
	dir, _ := filepath.Abs(c.dir)
	packaged := dir == packagedControllerDir
	start := cmdline.Controller.With("--name", c.name, "--data-dir", c.dir, "--listen", c.advertise)
	if c.backend == config.BackendEtcd {
		start = cmdline.Script(start.With("--backend", "etcd", "--etcd-endpoints").String() + " URL,…")
	}
	switch {
	case packaged:
		start = cmdline.All(cmdline.New("chown", "-R", "naradplane:", dir),
			cmdline.New("systemctl", "enable", "--now", "naradctl-plane-controller"))
	case b.Access.Enforced:
		start = start.With("--tls-ca", "FILE", "--tls-cert", "FILE", "--tls-key", "FILE")
	case !isLoopbackAddress(c.advertise):
		start = start.Noting("with its --tls-* flags, or --insecure")
	}
	steps = append(steps, start.String())
	if b.Recovery.Voters == 0 {
		return steps
	}
	for _, other := range b.Controllers {
		if host, _, _ := net.SplitHostPort(other.Address); b.Access.Enforced && string(other.Name) != c.name {
			steps = append(steps, cmdline.AccessAdmit.With(other.Name, "--host", host, "--controller").String())
		}
	}
	how := "--join " + c.advertise + " instead of --peers"
	switch {
	case c.backend == config.BackendEtcd:
		how = "the same etcd settings"
	case packaged:
		how = fmt.Sprintf("join: [%q] instead of peers in controller.yaml", c.advertise)
	}
	return append(steps, "start the other controllers with empty data directories and "+how)
}

func isLoopbackAddress(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// restoreHint returns advice to restore the controllers, as a suffix for the error that no controller answers. A
// cluster on loopback gets no such advice, because it has no hosts to set up.
func (a *app) restoreHint(unreachable *client.UnreachableError) string {
	remote := func(t client.Attempt) bool { return !isLoopbackAddress(t.Address) }
	if a.joining || unreachable.Party != "controller" || !slices.ContainsFunc(unreachable.Attempts, remote) {
		return ""
	}
	return "; if the controllers' disks are lost, " + cluster.RestoreAdvice
}

func (a *app) snapshotAcceptCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "accept grants|controllers",
		Short: "Accept what a restore has changed",
		Long: `Dismiss a finding that "cluster status" reports after a restore. Nothing else changes.

  grants        You have reviewed "cluster access list", repeated every revocation made after the
                backup, and recreated newer grants and tokens.
  controllers   You want to run fewer controllers than before the restore.`,
		Example: "  naradctl-plane cluster snapshot accept grants",
		RunE: func(cmd *cobra.Command, args []string) error {
			what := strings.ToLower(args[0])
			req := &planev1.AcceptRestoreRequest{Grants: what == "grants", Controllers: what == "controllers"}
			if !cmp.Or(req.GetGrants(), req.GetControllers()) {
				return withCode(codeUsage, errors.New("the argument must be grants or controllers"))
			}
			return show(cmd.Context(), a, clients.AcceptRestore, req,
				func(w io.Writer, _ *planev1.AcceptRestoreResponse) {
					cmdline.Fprintf(w, "the %s are accepted as they are\n", what)
				})
		},
	}
}
