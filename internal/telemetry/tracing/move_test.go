package tracing

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

// Spans that independent processes record for a move form one tree, and the move's requests carry its trace ID.
func TestAMoveHasOneTrace(t *testing.T) {
	spans := tracetest.NewInMemoryExporter()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans), sdktrace.WithIDGenerator(IDs{}))
	otel.SetTracerProvider(provider)
	otel.SetTextMapPropagator(propagation.TraceContext{})
	Begin()
	now := time.Now()
	Phase("c", 7, "copying", now, now.Add(time.Second))
	Phase("c", 8, "copying", now, now.Add(time.Second))
	Whole("c", 7, now, now.Add(2*time.Second), "cancelled")
	got := spans.GetSpans()
	if len(got) != 3 {
		t.Fatalf("%d spans", len(got))
	}
	part, other, whole := got[0], got[1], got[2]
	if part.SpanContext.TraceID() != whole.SpanContext.TraceID() ||
		part.Parent.SpanID() != whole.SpanContext.SpanID() || whole.Parent.IsValid() {
		t.Errorf("a part %+v is not below its move %+v", part, whole)
	}
	if other.SpanContext.TraceID() == whole.SpanContext.TraceID() {
		t.Error("two moves have one trace")
	}
	if whole.Status.Description != "cancelled" || !whole.EndTime.Equal(now.Add(2*time.Second)) {
		t.Errorf("the move says %+v", whole.Status)
	}

	var header string
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		header = r.Header.Get("Traceparent")
	}))
	defer server.Close()
	req, err := http.NewRequestWithContext(WithMove(t.Context(), "c", 7), http.MethodGet, server.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := Carry(http.DefaultTransport).RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	if err := resp.Body.Close(); err != nil {
		t.Fatal(err)
	}
	if id := whole.SpanContext.TraceID().String(); !strings.Contains(header, id) {
		t.Errorf("the request carries %q, want %s", header, id)
	}
}
