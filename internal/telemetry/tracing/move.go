// Package tracing records one trace per move and propagates trace context. Without a collector it does nothing.
//
// A controller and two agents take part in a move, and any of them may restart. The trace ID is therefore derived
// from the cluster ID and the move ID rather than passed along.
package tracing

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"
)

// Move returns the span context that all spans of a move have as their parent.
func Move(cluster string, move uint64) trace.SpanContext {
	sum := sha256.Sum256([]byte("move " + cluster + " " + strconv.FormatUint(move, 10)))
	return trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID(sum[:16]), SpanID: trace.SpanID(sum[16:24]), TraceFlags: trace.FlagsSampled,
		Remote: true,
	})
}

// WithMove returns a context whose spans belong to a move's trace.
func WithMove(ctx context.Context, cluster string, move uint64) context.Context {
	if !On() {
		return ctx
	}
	return trace.ContextWithSpanContext(ctx, Move(cluster, move))
}

// On reports whether traces are exported.
func On() bool { return on.Load() }

var on atomic.Bool

// Begin enables tracing. Call it once an exporter is installed.
func Begin() { on.Store(true) }

func tracer() trace.Tracer { return otel.Tracer("github.com/naradctl/naradctl-plane") }

// Phase records a span for a finished phase of a move.
func Phase(cluster string, move uint64, name string, from, to time.Time, attributes ...attribute.KeyValue) {
	if !On() {
		return
	}
	_, span := tracer().Start(WithMove(context.Background(), cluster, move), name, trace.WithTimestamp(from),
		trace.WithAttributes(attributes...))
	span.End(trace.WithTimestamp(to))
}

// Step starts a span on a node, within the move that ctx belongs to. end finishes it, and marks it as failed if failure
// is not empty.
func Step(ctx context.Context, name, node string) (_ context.Context, end func(failure string)) {
	if !On() {
		return ctx, func(string) {}
	}
	ctx, span := tracer().Start(ctx, name, trace.WithAttributes(attribute.String("node", node)))
	return ctx, func(failure string) {
		if failure != "" {
			span.SetStatus(codes.Error, failure)
		}
		span.End()
	}
}

// Whole records a move's root span.
func Whole(cluster string, move uint64, from, to time.Time, failure string, attributes ...attribute.KeyValue) {
	if !On() {
		return
	}
	ctx := context.WithValue(context.Background(), wholeMove{}, Move(cluster, move))
	_, span := tracer().Start(ctx, "move", trace.WithTimestamp(from), trace.WithAttributes(attributes...),
		trace.WithNewRoot())
	if failure != "" {
		span.SetStatus(codes.Error, failure)
	}
	span.End(trace.WithTimestamp(to))
}

type wholeMove struct{}

// IDs generates the derived IDs for a move's root span, and random IDs for all other spans.
type IDs struct{}

// NewIDs implements sdktrace.IDGenerator.
func (g IDs) NewIDs(ctx context.Context) (trace.TraceID, trace.SpanID) {
	if m, ok := ctx.Value(wholeMove{}).(trace.SpanContext); ok {
		return m.TraceID(), m.SpanID()
	}
	var id trace.TraceID
	binary.NativeEndian.PutUint64(id[:8], rand.Uint64())
	binary.NativeEndian.PutUint64(id[8:], rand.Uint64()|1)
	return id, g.NewSpanID(ctx, id)
}

// NewSpanID implements sdktrace.IDGenerator.
func (IDs) NewSpanID(context.Context, trace.TraceID) trace.SpanID {
	var id trace.SpanID
	binary.NativeEndian.PutUint64(id[:], rand.Uint64()|1)
	return id
}

// ID returns the context's trace ID as a log field.
func ID(ctx context.Context) zap.Field {
	if id := trace.SpanContextFromContext(ctx).TraceID(); id.IsValid() {
		return zap.String("trace_id", id.String())
	}
	return zap.Skip()
}

// Carry propagates the trace context in outgoing requests.
func Carry(next http.RoundTripper) http.RoundTripper { return carrier{next} }

type carrier struct{ next http.RoundTripper }

// CloseIdleConnections forwards http.Client.CloseIdleConnections to the wrapped transport.
func (c carrier) CloseIdleConnections() { (&http.Client{Transport: c.next}).CloseIdleConnections() }

// RoundTrip implements http.RoundTripper.
func (c carrier) RoundTrip(r *http.Request) (*http.Response, error) {
	if On() && trace.SpanContextFromContext(r.Context()).IsValid() {
		r = r.Clone(r.Context())
		otel.GetTextMapPropagator().Inject(r.Context(), propagation.HeaderCarrier(r.Header))
	}
	return c.next.RoundTrip(r)
}
