package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/daemon"
	"github.com/naradctl/naradctl-plane/internal/config"
)

func (a *app) controllerCommand() *cobra.Command {
	return a.daemonCommand(&cobra.Command{
		Use:   "controller",
		Short: "Run a controller",
		Long: `Run a controller. Controllers replicate the cluster's state and plan moves. Run three or five in
production; one is enough for a trial.

Start the initial controllers in any order with the same --peers list. There is no leader until all of
them have connected once. Add further controllers with --join.
Every flag is also a configuration key and an environment variable: naradctl-plane config show`,
		Example: `  naradctl-plane controller
  naradctl-plane controller --name ctl-1 --listen 10.0.0.1:7400 --insecure \
      --peers ctl-1=10.0.0.1:7400,ctl-2=10.0.0.2:7400,ctl-3=10.0.0.3:7400
  naradctl-plane controller --name ctl-4 --listen 10.0.0.4:7400 --insecure --join 10.0.0.1:7400`,
	}, func(c config.Config) string { return c.Controller.Name }, daemon.Controller)
}

func (a *app) agentCommand() *cobra.Command {
	return a.daemonCommand(&cobra.Command{
		Use:   "agent",
		Short: "Run a node agent",
		Long: `Run a node agent, one per storage host. It stores partitions, serves producers and consumers, and
performs the moves that the controllers plan.
Every flag is also a configuration key and an environment variable: naradctl-plane config show`,
		Example: `  naradctl-plane agent --node-id node-1
  naradctl-plane agent --node-id node-7 --listen 10.0.0.7:7500 --insecure --zone rack-2 \
      --controllers 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400`,
	}, func(c config.Config) string { return c.Agent.NodeID }, daemon.Agent)
}

// daemonCommand completes cmd so that it loads and validates the configuration and runs a daemon.
func (a *app) daemonCommand(cmd *cobra.Command, name func(config.Config) string, run daemon.Main) *cobra.Command {
	var file string
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := a.loadConfig(cmd, file)
		if err != nil {
			return err
		}
		if err := errors.Join(checkConfig(cmd.Name(), c)...); err != nil {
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
	log := config.DefaultConfig().Log
	cmd := &cobra.Command{
		Use: "dev", SuggestFor: []string{"start", "run", "serve", "server"},
		Short: "Run a local cluster and its web console in one process",
		Long: `Run controllers, agents and the web console in one process on loopback, with the daemons' defaults.
Data in --data-dir persists between runs. Controller ports start at 7400 and agent ports at 7500; free
ports are used if those are taken. Each daemon serves its own /healthz, /readyz and /metrics, and
pushes its own metrics to --telemetry-otlp-endpoint.

All nodes share one disk, so the first run sets high_disk_percent=100: only free bytes limit moves.

--stores gives every agent a store in addition to the log. Each agent needs a driver of its own, so
{node} in the driver's address is replaced with the agent's name: node-1, node-2 and so on.
See docs/own-store.md.`,
		Example: "  naradctl-plane dev\n  naradctl-plane dev --controllers 3 --agents 5 --data-dir /tmp/narad\n" +
			`  naradctl-plane dev --stores "kv=unix:$PWD/{node}.sock"`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if d.Controllers < 1 || d.Controllers > 7 || d.Agents < 1 || d.Agents > 50 {
				return withCode(codeUsage, errors.New("--controllers must be 1 to 7, --agents 1 to 50"))
			}
			if err := config.CheckPath(d.DataDir); err != nil {
				return withCode(codeUsage, fmt.Errorf("--data-dir: %w", err))
			}
			// The environment is not read, because its variables describe a single daemon.
			base, err := config.Load(config.Sources{Flags: cmd.Flags()})
			if err == nil {
				err = d.Check(base)
			}
			if err != nil {
				return withCode(codeUsage, err)
			}
			base.Log = log
			return a.runDaemon(cmd.Context(), "dev", "dev", base, daemon.Dev(d))
		},
	}
	f := cmd.Flags()
	f.IntVar(&d.Controllers, "controllers", 1, "number of controllers")
	f.IntVar(&d.Agents, "agents", 3, "number of agents")
	f.StringVar(&d.DataDir, "data-dir", "naradplane-data/dev", "directory of all data")
	f.StringVar(&log.Level, "log-level", "warn", "debug, info, warn or error")
	f.StringVar(&log.Format, "log-format", "console", "json or console")
	agentFlags := pflag.NewFlagSet("agent", pflag.ContinueOnError)
	config.AddFlags(agentFlags, "agent")
	for _, name := range []string{
		"stores", "telemetry-otlp-endpoint", "telemetry-otlp-protocol", "telemetry-interval", "telemetry-traces",
	} {
		f.AddFlag(agentFlags.Lookup(name))
	}
	return cmd
}

// runDaemon runs fn as a daemon process with this command's output streams.
func (a *app) runDaemon(ctx context.Context, service, instance string, c config.Config, fn daemon.Main) error {
	return daemon.Run(ctx, daemon.Options{
		Service: service, Instance: instance, Config: c, Warnings: a.notices,
		Stdout: a.stdout, Stderr: a.stderr, Join: joinCluster,
	}, fn)
}
