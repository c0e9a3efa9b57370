package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/buildinfo"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	"github.com/naradctl/naradctl-plane/internal/telemetry"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Options describes the process that a daemon runs in.
type Options struct {
	// Service and Instance identify the process in telemetry.
	Service, Instance string
	Config            config.Config
	// Warnings about the configuration are logged at startup.
	Warnings       []string
	Stdout, Stderr io.Writer
	Join           JoinFunc
}

// JoinFunc asks the controllers at addresses to admit a new controller.
type JoinFunc func(ctx context.Context, addresses []string, creds *mtls.Credentials,
	req *planev1.AddControllerRequest) (*planev1.AddControllerResponse, error)

// Main is the body of a daemon. It returns when ctx is canceled or the daemon fails.
type Main func(ctx context.Context, env *Env, c config.Config) error

// Env is the process environment that Run passes to a daemon.
type Env struct {
	*telemetry.Telemetry
	join JoinFunc
	// announce prints a line for the operator, such as the address.
	announce func(format string, args ...any)
}

// bind loads the TLS credentials, binds the listener and waits for disk space. The caller calls end on exit.
func (d *Env) bind(
	ctx context.Context, section, prefix string, files config.TLS, address, advertise, dir string,
) (ln net.Listener, creds *mtls.Credentials, end func(), err error) {
	if creds, err = mtls.Load(files); err == nil {
		err = creds.ServeAt(advertise, d.Log)
	}
	if err != nil {
		return nil, nil, nil, badConfig(err)
	}
	warnOfWildcard(creds, advertise, d.Log)
	if end, err = watchExpiry(creds, prefix, d.Meters.Meter(prefix), d.Log); err != nil {
		return nil, nil, nil, err
	}
	if ln, err = listen(section+".listen", address); err == nil {
		ln, err = awaitDisk(ctx, d, ln, creds, dir)
	}
	if err != nil {
		end()
		return nil, nil, nil, err
	}
	return ln, creds, end, nil
}

// Run starts telemetry, runs main until it returns or a signal arrives, and flushes telemetry. A second signal
// terminates the process immediately.
func Run(ctx context.Context, o Options, main Main) error {
	c := o.Config
	tel, err := telemetry.New(ctx, telemetryConfig(o.Service, o.Instance, c))
	if err != nil {
		return err
	}
	for _, n := range o.Warnings {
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
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)
	d := &Env{Telemetry: tel, join: o.Join, announce: func(format string, args ...any) {
		if telemetry.InJournal(os.Stdout) {
			tel.Log.Info(fmt.Sprintf(format, args...)) // keep the journal structured
			return
		}
		fmt.Fprintf(o.Stdout, format+"\n", args...)
	}}
	ended := make(chan struct{})
	var guard sync.WaitGroup
	guard.Go(func() { exitIfStopHangs(ctx, ended, o.Stderr) })
	err = main(ctx, d, c)
	close(ended)
	guard.Wait()
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = nil // asked to stop while starting
	}
	flushTelemetry(ctx, tel)
	return err
}

// flushTelemetry pushes the last metrics and traces, even if ctx has ended, and stops the exporters.
func flushTelemetry(ctx context.Context, tel *telemetry.Telemetry) {
	flush, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	// An unreachable collector must not turn a clean shutdown into a failure.
	_ = tel.Shutdown(flush)
}

// exitIfStopHangs terminates the process if shutdown exceeds stopTimeout. This is as safe as a crash.
func exitIfStopHangs(ctx context.Context, ended <-chan struct{}, stderr io.Writer) {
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
		fmt.Fprintf(stderr, "error: shutdown timed out after %s; exiting, and recovering at the next start\n",
			stopTimeout)
		os.Exit(1)
	}
}

func telemetryConfig(service, instance string, c config.Config) telemetry.Config {
	return telemetry.Config{
		Level: c.Log.Level, Format: c.Log.Format,
		OTLPEndpoint: c.Telemetry.OTLPEndpoint, Protocol: c.Telemetry.OTLPProtocol, Interval: c.Telemetry.Interval,
		Traces:  c.Telemetry.Traces,
		Service: service, Instance: instance, Version: buildinfo.Version, Histograms: initialHistograms(service),
	}
}

// The requests that each daemon measures.
var (
	controllerCalls = telemetry.Calls{Package: "naradplane.v1"}
	agentCalls      = telemetry.Calls{Package: "naradnode.v1", Without: []string{nodev1connect.OwnerServiceName}}
)

// initialHistograms returns the histograms that are exported before their first observation.
func initialHistograms(service string) []telemetry.Histogram {
	if service != "controller" {
		return []telemetry.Histogram{agentCalls.Histogram()}
	}
	return []telemetry.Histogram{
		{Name: controller.FreezeMetric, Help: controller.FreezeHelp, Bounds: controller.FreezeBounds()},
		controllerCalls.Histogram(),
	}
}

// awaitDisk blocks until the disk of dir is writable and has enough free space to start, and returns the listener
// to use. Meanwhile the daemon reports that it is not ready, and tells the leader why.
func awaitDisk(
	ctx context.Context, d *Env, ln net.Listener, creds *mtls.Credentials, dir string,
) (net.Listener, error) {
	guard := diskspace.New(nearestExisting(dir), d.Log)
	check := func() error { return cmp.Or(diskspace.CheckWritable(dir), guard.CheckStart()) }
	if obstacle := check(); obstacle != nil {
		return awaitRemoval(ctx, d, ln, creds, obstacle, check)
	}
	return ln, nil
}

// awaitRemoval answers every request with an obstacle to the daemon's start, until check returns nil. It closes ln, and
// returns a new listener at the same address.
func awaitRemoval(
	ctx context.Context, d *Env, ln net.Listener, creds *mtls.Credentials, obstacle error, check func() error,
) (net.Listener, error) {
	d.announce("waiting on %s: %v", ln.Addr(), obstacle)
	address := ln.Addr().String()
	mux := http.NewServeMux()
	mountHealth(mux, "", func() []string { return []string{obstacle.Error()} })
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		// NO_LEADER makes clients fail over to another daemon.
		rest.WriteError(w, r, cluster.Unavailable(cluster.CauseDiskFull, "%v", obstacle).RetryIn(time.Second))
	})
	web := serveHTTP(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(obstacleHeader, url.PathEscape(obstacle.Error()))
		w.Header().Set(remedyHeader, string(health.RemedyOf(obstacle).Action))
		mux.ServeHTTP(w, r)
	}), creds, d.Log)
	// Report READY: a restart by systemd would not help.
	notify := notifyReady(d.Log, obstacle.Error(), func() bool { return true })
	err := diskspace.Wait(ctx, check)
	notify.end()
	web.stop(context.WithoutCancel(ctx))
	if err != nil {
		return nil, err
	}
	return listen("listen", address)
}

// nearestExisting returns dir, or its closest ancestor that exists.
func nearestExisting(dir string) string {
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
