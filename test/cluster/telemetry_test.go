package cluster_test

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	collectortrace "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracev1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// spans is a trace collector that keeps spans by id.
type spans struct {
	mu   sync.Mutex
	byID map[string]*tracev1.Span
}

func (s *spans) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body := io.Reader(r.Body)
	if r.Header.Get("Content-Encoding") == "gzip" {
		unpacked, err := gzip.NewReader(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		body = unpacked
	}
	var req collectortrace.ExportTraceServiceRequest
	b, err := io.ReadAll(body)
	if err == nil {
		err = proto.Unmarshal(b, &req)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, resource := range req.GetResourceSpans() {
		for _, scope := range resource.GetScopeSpans() {
			for _, span := range scope.GetSpans() {
				s.byID[string(span.GetSpanId())] = span
			}
		}
	}
}

// parts returns the names of the spans in the first move's trace.
func (s *spans) parts() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, span := range s.byID {
		root := span
		for above := root; above != nil; above = s.byID[string(root.GetParentSpanId())] {
			root = above
		}
		if root.GetName() == "move" && string(span.GetTraceId()) == string(root.GetTraceId()) {
			names = append(names, span.GetName())
		}
	}
	return names
}

// TestAMoveIsOneTrace checks that the spans of the controller, the source and the destination form one tree, from
// setting the target to reclaiming the source's copy.
func TestAMoveIsOneTrace(t *testing.T) {
	t.Parallel()
	got := &spans{byID: map[string]*tracev1.Span{}}
	collector := httptest.NewServer(got)
	t.Cleanup(collector.Close)
	e := startWith(t, 3, 2, func(o *harness.Options) {
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.Env = []string{
			"OTEL_EXPORTER_OTLP_ENDPOINT=" + collector.URL, "OTEL_METRICS_EXPORTER=none", "OTEL_BSP_SCHEDULE_DELAY=200",
		}
	})
	e.orders(1, 1<<20)
	_, to := e.way("orders", 0)
	e.move("orders", 0, to)
	e.until("the trace is whole", func() error {
		parts := got.parts()
		for _, part := range []string{"beginning", "copying", "preparing", "source: granting", "source: freezing",
			"verifying", "flipping", "opening", "source keeps its copy"} {
			if !slices.Contains(parts, part) {
				return fmt.Errorf("no %q in %q", part, parts)
			}
		}
		return nil
	})
	e.verdict()
}

// series counts the metric series of a daemon.
func (e *env) series(p *harness.Process) (n int) {
	e.Helper()
	_, text, err := rest(e.ctx, http.MethodGet, "http://"+p.Address+"/metrics", nil)
	e.must(err)
	for line := range strings.Lines(text) {
		if strings.Contains(line, "overflow") {
			e.Errorf("%s has a series of overflow: %s", p.Name, line)
		}
		if !strings.HasPrefix(line, "#") {
			n++
		}
	}
	return n
}

// TestSeriesDoNotGrowWithPartitions checks that 500 more partitions add no per-partition metric series.
func TestSeriesDoNotGrowWithPartitions(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2)
	e.topic("first", 2)
	e.fill("first", 1<<20)
	_, to := e.way("first", 0)
	e.move("first", 0, to)
	daemons := append([]*harness.Process{e.cluster.Controllers[0]}, e.cluster.Agents...)
	before := map[string]int{}
	for _, p := range daemons {
		before[p.Name] = e.series(p)
	}
	e.create("many", 500)
	for _, p := range daemons {
		// A few series appear on first use.
		if after := e.series(p); after > before[p.Name]+20 {
			t.Errorf("%s has %d series, before it had %d", p.Name, after, before[p.Name])
		} else {
			t.Logf("%s: %d series, before %d", p.Name, after, before[p.Name])
		}
	}
}
