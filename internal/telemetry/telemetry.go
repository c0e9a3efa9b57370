// Package telemetry sets up a daemon's logger, its Prometheus endpoint and, optionally, OTLP export of metrics and
// traces. It defines only the RPC metrics; other packages use the global providers that New installs.
//
// Telemetry never stops a daemon. An unreachable collector causes dropped data and at most one warning per minute, and
// invalid OTEL_* variables are logged and ignored.
//
// Call New and Shutdown once each. Everything else is safe for concurrent use.
package telemetry

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	otelprom "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/propagation"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/naradctl/naradctl-plane/internal/telemetry/tracing"
)

// Config configures telemetry.
type Config struct {
	// Level is debug, info, warn or error.
	Level string
	// Format is json or console.
	Format string
	// OTLPEndpoint is the URL of an OTLP collector. If it is empty, the standard OTEL_ variables apply.
	OTLPEndpoint string
	// Protocol is GRPC, or else HTTP.
	Protocol string
	// Interval is how often metrics are pushed.
	Interval time.Duration
	// Traces also pushes traces to OTLPEndpoint.
	Traces bool
	// Service and Instance name the process: "controller", "ctl-1".
	Service, Instance string
	// Version is the version of this binary.
	Version string
	// Histograms are exported before their first observation.
	Histograms []Histogram
}

// instanceID distinguishes a controller from the agent on the same host: both are named after the host by default.
func (c Config) instanceID() string {
	if c.Service == "controller" {
		return c.Instance + "/controller"
	}
	return c.Instance
}

// Telemetry holds a process's logger and providers. Call Shutdown to flush and stop them.
type Telemetry struct {
	// Log writes to standard error.
	Log *zap.Logger
	// Metrics serves /metrics.
	Metrics http.Handler
	// Meters is the meter provider. New also sets it as the global one.
	Meters *sdkmetric.MeterProvider

	traces *sdktrace.TracerProvider
}

// NewLogger builds a logger on standard error.
func NewLogger(level, format string) (*zap.Logger, error) {
	var c zap.Config
	if format == "console" {
		c = zap.NewDevelopmentConfig()
		c.DisableStacktrace = true
		c.Development = false
	} else {
		c = zap.NewProductionConfig()
		c.DisableStacktrace = true
		c.EncoderConfig.TimeKey = "time"
		c.EncoderConfig.MessageKey = "message"
	}
	c.EncoderConfig.EncodeTime = zapcore.RFC3339NanoTimeEncoder
	c.EncoderConfig.EncodeDuration = zapcore.StringDurationEncoder
	lvl, err := zapcore.ParseLevel(level)
	if err != nil {
		return nil, fmt.Errorf("log level: %w", err)
	}
	c.Level = zap.NewAtomicLevelAt(lvl)
	if InJournal(os.Stderr) {
		if err := prioritize(); err != nil {
			return nil, err
		}
		c.Encoding = "journal-" + c.Encoding
	}
	return c.Build()
}

// New creates the logger and the providers, and installs the providers globally.
func New(ctx context.Context, c Config) (*Telemetry, error) {
	log, err := NewLogger(c.Level, c.Format)
	if err != nil {
		return nil, err
	}
	res := c.resource(ctx, log)
	t, err := c.metrics(ctx, res, log)
	if err != nil {
		return nil, err
	}
	exporters, err := c.pushTraces(ctx, log)
	if err != nil {
		return nil, err
	}
	if len(exporters) > 0 {
		t.traces = sdktrace.NewTracerProvider(sdktrace.WithResource(res), sdktrace.WithIDGenerator(tracing.IDs{}),
			sdktrace.WithSampler(sampler()))
		for _, exporter := range exporters {
			t.traces.RegisterSpanProcessor(sdktrace.NewBatchSpanProcessor(exporter))
		}
		otel.SetTracerProvider(t.traces)
		otel.SetTextMapPropagator(propagation.TraceContext{})
		tracing.Begin()
	}
	otel.SetMeterProvider(t.Meters)
	otel.SetErrorHandler(newErrorLog(log))
	return t, nil
}

// NewMetrics returns the telemetry of one of several daemons in a process. Each daemon serves and pushes its own
// metrics, so that the daemons can use the same metric names. Traces go through the provider that New has installed.
func NewMetrics(ctx context.Context, c Config, log *zap.Logger) (*Telemetry, error) {
	return c.metrics(ctx, c.resource(ctx, log), log)
}

// resource identifies the daemon in pushed telemetry.
func (c Config) resource(ctx context.Context, log *zap.Logger) *resource.Resource {
	// Attributes from the environment come last, so they take precedence.
	res, err := resource.New(ctx, resource.WithAttributes(
		attribute.String("service.name", "naradplane-"+c.Service),
		attribute.String("service.instance.id", c.instanceID()),
		attribute.String("service.version", c.Version),
	), resource.WithFromEnv())
	if err != nil {
		log.Warn("ignoring invalid entries of OTEL_RESOURCE_ATTRIBUTES", zap.Error(err))
	}
	return res
}

// metrics returns a Telemetry without traces.
func (c Config) metrics(ctx context.Context, res *resource.Resource, log *zap.Logger) (*Telemetry, error) {
	read, page, err := newPage(c.Histograms)
	if err != nil {
		return nil, err
	}
	readers, err := c.pushMetrics(ctx, log)
	if err != nil {
		return nil, err
	}
	options := []sdkmetric.Option{sdkmetric.WithResource(res), sdkmetric.WithReader(read)}
	for _, reader := range readers {
		options = append(options, sdkmetric.WithReader(reader))
	}
	return &Telemetry{Log: log, Metrics: page, Meters: sdkmetric.NewMeterProvider(options...)}, nil
}

// newPage returns a metrics reader and the handler that serves its metrics. The handler also serves the process-wide
// metrics that libraries register: the Go runtime, the process, and the log's sync times.
func newPage(histograms []Histogram) (sdkmetric.Reader, http.Handler, error) {
	own := prometheus.NewRegistry()
	read, err := otelprom.New(otelprom.WithRegisterer(own), otelprom.WithoutTargetInfo(), otelprom.WithoutScopeInfo())
	if err != nil {
		return nil, nil, fmt.Errorf("set up a metrics page: %w", err)
	}
	page, err := newEmptySeries(own, histograms)
	if err != nil {
		return nil, nil, fmt.Errorf("set up a metrics page: %w", err)
	}
	return read, promhttp.HandlerFor(prometheus.Gatherers{page, prometheus.DefaultGatherer},
		promhttp.HandlerOpts{}), nil
}

// Shutdown flushes and stops the exporters. It returns early if ctx ends.
func (t *Telemetry) Shutdown(ctx context.Context) error {
	err := t.Meters.Shutdown(ctx)
	if t.traces != nil {
		err = errors.Join(err, t.traces.Shutdown(ctx))
	}
	// Syncing a terminal or a pipe fails on some systems and loses nothing there.
	_ = t.Log.Sync()
	return err
}
