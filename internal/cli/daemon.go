package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/daemon"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) controllerCommand() *cobra.Command {
	return a.daemonCommand(&cobra.Command{
		Use:   "controller",
		Short: "Run a controller",
		Long: `Run a controller: a member of the group that keeps the desired state and plans moves. Three or five
make a cluster; one is enough to try.

The first controllers of a cluster are started with the same --peers list, in any order; each waits
until all of the list were reached once, and serves "no leader" meanwhile. Later ones --join.
Every flag is a key of the file and a variable, too: naradctl-plane config show`,
		Example: `  naradctl-plane controller
  naradctl-plane controller --name ctl-1 --listen 10.0.0.1:7400 --insecure \
      --peers ctl-1=10.0.0.1:7400,ctl-2=10.0.0.2:7400,ctl-3=10.0.0.3:7400
  naradctl-plane controller --name ctl-4 --listen 10.0.0.4:7400 --insecure --join 10.0.0.1:7400`,
	}, config.Config.ValidateController, func(c config.Config) string { return c.Controller.Name }, daemon.Controller)
}

func (a *app) agentCommand() *cobra.Command {
	return a.daemonCommand(&cobra.Command{
		Use:   "agent",
		Short: "Run a node agent",
		Long: `Run a node agent: it stores partitions, takes records from producers, gives them to consumers, and
performs moves as the controllers want them. One runs on each host with data.
Every flag is a key of the file and a variable, too: naradctl-plane config show`,
		Example: `  naradctl-plane agent --node-id node-1
  naradctl-plane agent --node-id node-7 --listen 10.0.0.7:7500 --insecure --zone rack-2 \
      --controllers 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400`,
	}, config.Config.ValidateAgent, func(c config.Config) string { return c.Agent.NodeID }, daemon.Agent)
}

// daemonCommand runs a daemon with its section of the configuration, of which cmd has the flags.
func (a *app) daemonCommand(cmd *cobra.Command, validate func(config.Config) error, name func(config.Config) string,
	run daemon.Main) *cobra.Command {
	var file string
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := a.loadConfig(cmd, file)
		if err != nil {
			return err
		}
		if err := validate(c); err != nil {
			return withCode(codeUsage, err)
		}
		return a.runDaemon(cmd.Context(), cmd.Name(), name(c), c, run)
	}
	cmd.Flags().StringVar(&file, "config", "", configFlagHelp)
	config.AddFlags(cmd.Flags(), cmd.Name())
	return cmd
}

func (a *app) devCommand() *cobra.Command {
	var d daemon.DevOptions
	base := config.DefaultConfig()
	cmd := &cobra.Command{
		Use: "dev", SuggestFor: []string{"start", "run", "serve", "server"},
		Short: "Run controllers and agents in one process on loopback, to try things",
		Long: `Run controllers and agents in one process on loopback, to try things. The code and the defaults are
those of the daemons; data stays in --data-dir and is found again by the next run. Controllers listen
from port 7400 on, agents from 7500 on, or on free ports where those are taken. Each of them serves its
own /healthz, /readyz and /metrics, as a daemon does.`,
		Example: "  naradctl-plane dev\n  naradctl-plane dev --controllers 3 --agents 5 --data-dir /tmp/narad",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if d.Controllers < 1 || d.Controllers > 7 || d.Agents < 1 || d.Agents > 50 {
				return withCode(codeUsage, errors.New("--controllers must be 1 to 7, --agents 1 to 50"))
			}
			if err := config.CheckPath(d.DataDir); err != nil {
				return withCode(codeUsage, fmt.Errorf("--data-dir: %w", err))
			}
			return a.runDaemon(cmd.Context(), "dev", "dev", base, daemon.Dev(d))
		},
	}
	f := cmd.Flags()
	f.IntVar(&d.Controllers, "controllers", 1, "number of controllers")
	f.IntVar(&d.Agents, "agents", 3, "number of agents")
	f.StringVar(&d.DataDir, "data-dir", "naradplane-data/dev", "directory of all data")
	f.StringVar(&base.Log.Level, "log-level", "warn", "debug, info, warn or error")
	f.StringVar(&base.Log.Format, "log-format", "console", "json or console")
	return cmd
}

// runDaemon runs fn as a daemon process with this command's output streams.
func (a *app) runDaemon(ctx context.Context, service, instance string, c config.Config, fn daemon.Main) error {
	return daemon.Run(ctx, daemon.Options{
		Service: service, Instance: instance, Config: c, Warnings: a.notices,
		Stdout: a.stdout, Stderr: a.stderr, Join: joinCluster,
	}, fn)
}

// joinTimeout bounds the search for a leader that admits a new controller.
const joinTimeout = time.Minute

// joinCluster implements daemon.JoinFunc with the retries and error advice of any other command.
func joinCluster(ctx context.Context, addresses []string, creds *mtls.Credentials,
	req *planev1.AddControllerRequest) (*planev1.AddControllerResponse, error) {
	a := &app{addrs: addresses, timeout: joinTimeout, creds: creds, joining: true}
	defer a.close()
	return call(ctx, a, clients.AddController, req)
}
