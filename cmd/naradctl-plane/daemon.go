package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/controller"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	"github.com/naradctl/naradctl-plane/internal/telemetry"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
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
	}, config.Config.ValidateController, func(c config.Config) string { return c.Controller.Name }, runController)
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
	}, config.Config.ValidateAgent, func(c config.Config) string { return c.Agent.NodeID }, runAgent)
}

// daemonCommand runs a daemon with its section of the configuration, of which cmd has the flags.
func (a *app) daemonCommand(cmd *cobra.Command, validate func(config.Config) error, name func(config.Config) string,
	run func(context.Context, *daemonEnv, config.Config) error) *cobra.Command {
	var file string
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := a.loadConfig(cmd, file)
		if err != nil {
			return err
		}
		if err := validate(c); err != nil {
			return withCode(codeUsage, err)
		}
		return a.runDaemon(cmd.Context(), cmd.Name(), name(c), c, func(ctx context.Context, d *daemonEnv) error { return run(ctx, d, c) })
	}
	cmd.Flags().StringVar(&file, "config", "", configFlagHelp)
	config.AddFlags(cmd.Flags(), cmd.Name())
	return cmd
}

// daemonEnv is what a daemon gets from the process around it.
type daemonEnv struct {
	*telemetry.Telemetry
	// announce prints a line for the operator, such as the address.
	announce func(format string, args ...any)
}

// receive binds a daemon's listener, when there is room on its disk, and loads what it shows to others. end is for the daemon's end.
func (d *daemonEnv) receive(ctx context.Context, section, prefix string, files config.TLS, address, advertise, dir string) (ln net.Listener, creds *credentials, end func(), err error) {
	if creds, err = loadCredentials(files); err == nil {
		err = creds.serveAt(advertise, d.Log)
	}
	if err != nil {
		return nil, nil, nil, withCode(codeUsage, err)
	}
	if end, err = creds.watchExpiry(prefix, d.Meters.Meter(prefix), d.Log); err != nil {
		return nil, nil, nil, err
	}
	if ln, err = listen(section+".listen", address); err == nil {
		ln, err = awaitRoom(ctx, d, ln, creds, dir)
	}
	if err != nil {
		end()
		return nil, nil, nil, err
	}
	return ln, creds, end, nil
}

// runDaemon sets telemetry up, runs fn until it ends or a signal comes, and shuts telemetry down. A
// second signal ends the process at once.
func (a *app) runDaemon(ctx context.Context, service, instance string, c config.Config, fn func(context.Context, *daemonEnv) error) error {
	tel, err := telemetry.New(ctx, telemetryConfig(service, instance, c))
	if err != nil {
		return err
	}
	for _, n := range a.notices {
		tel.Log.Warn("configuration: " + n)
	}
	endDebug, err := serveDebug(c.Debug.Listen, tel.Log)
	if err != nil {
		return err
	}
	defer endDebug()
	endMetrics, err := serveMetrics(c.Telemetry.MetricsListen, tel.Metrics, tel.Log)
	if err != nil {
		return err
	}
	defer endMetrics()
	ctx, stop := interruptible(ctx)
	defer stop()
	context.AfterFunc(ctx, stop)
	d := &daemonEnv{Telemetry: tel, announce: func(format string, args ...any) {
		if telemetry.InJournal(os.Stdout) {
			tel.Log.Info(fmt.Sprintf(format, args...)) // a line like all others there
			return
		}
		fmt.Fprintf(a.stdout, format+"\n", args...)
	}}
	ended := make(chan struct{})
	var guard sync.WaitGroup
	guard.Go(func() { a.boundStop(ctx, ended) })
	err = fn(ctx, d)
	close(ended)
	guard.Wait()
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = nil // asked to stop while starting
	}
	flush, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	// A collector that is away must not turn a clean stop into a failure.
	_ = tel.Shutdown(flush)
	return err
}

// boundStop ends the process when a stop takes too long. What is durable stays so: a stop is only ever a
// tidier crash.
func (a *app) boundStop(ctx context.Context, ended <-chan struct{}) {
	select {
	case <-ended:
		return
	case <-ctx.Done():
	}
	t := time.NewTimer(stopTimeout)
	defer t.Stop()
	select {
	case <-ended:
	case <-t.C:
		fmt.Fprintf(a.stderr, "error: not stopped within %s, giving up; the next start recovers\n", stopTimeout)
		os.Exit(codeError)
	}
}

func telemetryConfig(service, instance string, c config.Config) telemetry.Config {
	return telemetry.Config{
		Level: c.Log.Level, Format: c.Log.Format,
		OTLPEndpoint: c.Telemetry.OTLPEndpoint, Protocol: c.Telemetry.OTLPProtocol, Interval: c.Telemetry.Interval, Traces: c.Telemetry.Traces,
		Service: service, Instance: instance, Version: version, Histograms: begun(service),
	}
}

// The requests that each daemon measures.
var (
	controllerCalls = telemetry.Calls{Package: "naradplane.v1"}
	agentCalls      = telemetry.Calls{Package: "naradnode.v1", Without: []string{nodev1connect.OwnerServiceName}}
)

// begun are the histograms that a daemon has from the start.
func begun(service string) []telemetry.Histogram {
	if service != "controller" {
		return []telemetry.Histogram{agentCalls.Histogram()}
	}
	return []telemetry.Histogram{
		{Name: controller.FreezeMetric, Help: controller.FreezeHelp, Bounds: controller.FreezeBounds()}, controllerCalls.Histogram(),
	}
}

// awaitRoom returns when there is room enough on the disk of dir to start, with the listener to go on with. Until then the daemon
// answers that it is not ready, and why. A directory that is missing is made later, by who knows how.
func awaitRoom(ctx context.Context, d *daemonEnv, ln net.Listener, creds *credentials, dir string) (net.Listener, error) {
	guard := diskspace.New(existing(dir), d.Log)
	full := guard.CheckStart()
	if full == nil {
		return ln, nil
	}
	d.announce("waiting on %s: %v", ln.Addr(), full)
	address := ln.Addr().String()
	mux := http.NewServeMux()
	mountHealth(mux, "", func() []string { return []string{full.Error()} })
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		// The reason for which clients ask another one.
		rest.WriteError(w, r, cluster.NoLeader(time.Second, "%v", full))
	})
	web := serveHTTP(ln, mux, creds, d.Log)
	// To systemd it is started: it needs room, not another start.
	notify := notifyReady(d.Log, full.Error(), func() bool { return true })
	err := diskspace.Wait(ctx, guard.CheckStart)
	notify.end()
	web.stop(context.WithoutCancel(ctx))
	if err != nil {
		return nil, err
	}
	return listen("listen", address)
}

// existing is dir, or the nearest directory above it that exists.
func existing(dir string) string {
	for {
		if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
			return dir
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return dir
		}
		dir = parent
	}
}
