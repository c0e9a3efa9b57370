package telemetry

import (
	"context"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/otelconnect"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/naradctl/naradctl-plane/internal/telemetry/tracing"
)

// Calls selects the RPCs that a daemon measures: those of the services in one protobuf package.
type Calls struct {
	Package protoreflect.FullName
	// Without lists services to skip, because they are called for every record.
	Without []string
}

// measured reports whether calls are measured for name, which is "service" or "service/method".
func (c Calls) measured(name string) bool {
	service, _, _ := strings.Cut(name, "/")
	return !slices.Contains(c.Without, service)
}

// callBounds are the histogram's buckets, in seconds.
func callBounds() []float64 {
	return []float64{0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10}
}

// Server returns an interceptor that times requests by method, counts failures by method and code, and joins the
// caller's trace. The meter may be nil.
func (c Calls) Server(m metric.Meter) (connect.ServerInterceptor, error) {
	if m == nil {
		m = noop.Meter{}
	}
	trace, err := otelconnect.NewServerInterceptor(otelconnect.WithoutMetrics(), otelconnect.WithTrustRemote(),
		otelconnect.WithFilter(func(_ context.Context, s connect.Spec) bool {
			return tracing.On() && c.measured(strings.TrimPrefix(s.Procedure, "/"))
		}),
		otelconnect.WithAttributeFilter(func(_ connect.Spec, kv attribute.KeyValue) bool {
			return kv.Key == keyMethod
		}))
	if err != nil {
		return nil, err
	}
	measure, err := c.durations(m)
	if err != nil {
		return nil, err
	}
	count, err := c.failures(m)
	if err != nil {
		return nil, err
	}
	return func(next connect.ServerFunc) connect.ServerFunc { return trace(measure(count(next))) }, nil
}

// durations returns an interceptor that times calls. It builds each method's attributes once, whereas otelconnect
// builds them and a span for each call.
func (c Calls) durations(m metric.Meter) (connect.ServerInterceptor, error) {
	h := c.Histogram()
	took, err := m.Float64Histogram(h.Name, metric.WithUnit("s"), metric.WithDescription(h.Help),
		metric.WithExplicitBucketBoundaries(h.Bounds...))
	if err != nil {
		return nil, err
	}
	of := func(method string) []metric.RecordOption {
		return []metric.RecordOption{metric.WithAttributes(keyMethod.String(method))}
	}
	known := map[string][]metric.RecordOption{}
	for _, method := range c.methods() {
		known[method] = of(method)
	}
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			method := strings.TrimPrefix(spec.Procedure, "/")
			series := known[method]
			if series == nil {
				if !c.measured(method) {
					return next(ctx, spec, stream)
				}
				series = of(method) // from another package, such as reflection
			}
			began := time.Now()
			err := next(ctx, spec, stream)
			took.Record(ctx, time.Since(began).Seconds(), series...)
			return err
		}
	}, nil
}

const keyMethod, keyCode = attribute.Key("rpc.method"), attribute.Key("rpc.response.status_code")

const failuresMetric = "rpc_server_call_failures_total"

// failures returns an interceptor that counts errors, starting at zero for every method and code. It is a separate
// counter because a code label on the histogram would multiply its series.
func (c Calls) failures(m metric.Meter) (connect.ServerInterceptor, error) {
	failed, err := m.Int64Counter(failuresMetric,
		metric.WithDescription("Incoming Remote Procedure Calls (RPC) that failed."))
	if err != nil {
		return nil, err
	}
	of := func(method string, code connect.Code) metric.AddOption {
		return metric.WithAttributes(keyMethod.String(method), keyCode.String(strings.ToUpper(code.String())))
	}
	measured := map[string]bool{}
	for _, method := range c.methods() {
		measured[method] = true
		for code := connect.CodeCanceled; code <= connect.CodeUnauthenticated; code++ {
			failed.Add(context.Background(), 0, of(method, code))
		}
	}
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			err := next(ctx, spec, stream)
			if method := strings.TrimPrefix(spec.Procedure, "/"); err != nil && measured[method] {
				failed.Add(ctx, 1, of(method, connect.CodeOf(err)))
			}
			return err
		}
	}, nil
}

// methods returns the measured methods, such as "naradplane.v1.TopicService/CreateTopic".
func (c Calls) methods() (all []string) {
	protoregistry.GlobalFiles.RangeFilesByPackage(c.Package, func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			for j := range s.Methods().Len() {
				if c.measured(string(s.FullName())) {
					all = append(all, string(s.FullName())+"/"+string(s.Methods().Get(j).Name()))
				}
			}
		}
		return true
	})
	return all
}

// Histogram describes the duration histogram of Server, with a series per method.
func (c Calls) Histogram() Histogram {
	h := Histogram{
		Name: "rpc.server.call.duration",
		Help: "Measures the duration of an incoming Remote Procedure Call (RPC).", Bounds: callBounds(),
	}
	for _, method := range c.methods() {
		h.Series = append(h.Series, attribute.NewSet(keyMethod.String(method)))
	}
	return h
}
