package telemetry

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Histogram describes a histogram instrument and the series to export from startup.
type Histogram struct {
	Name, Help string
	Bounds     []float64
	// Series has the labels of each series. Nil means a single series without labels.
	Series []prometheus.Labels
}

// emptySeries is a Gatherer that adds empty series, which OpenTelemetry omits. Without them, Prometheus' rate() and
// increase() would miss a series' first observation. OTLP carries start times and does not need this.
type emptySeries struct {
	prometheus.Gatherer
	empty []*dto.MetricFamily
}

func newEmptySeries(g prometheus.Gatherer, histograms []Histogram) (emptySeries, error) {
	b := emptySeries{Gatherer: g}
	for _, h := range histograms {
		f := &dto.MetricFamily{Name: &h.Name, Help: &h.Help, Type: dto.MetricType_HISTOGRAM.Enum()}
		if h.Series == nil {
			h.Series = []prometheus.Labels{nil}
		}
		for _, labels := range h.Series {
			var m dto.Metric
			if err := prometheus.NewHistogram(prometheus.HistogramOpts{
				Name: h.Name, Help: h.Help, Buckets: h.Bounds, ConstLabels: labels,
			}).Write(&m); err != nil {
				return b, err
			}
			f.Metric = append(f.Metric, &m)
		}
		b.empty = append(b.empty, f)
	}
	return b, nil
}

// Gather implements prometheus.Gatherer.
func (b emptySeries) Gather() ([]*dto.MetricFamily, error) {
	all, err := b.Gatherer.Gather()
	for _, f := range b.empty {
		i := slices.IndexFunc(all, func(other *dto.MetricFamily) bool { return other.GetName() == f.GetName() })
		if i < 0 {
			all = append(all, &dto.MetricFamily{Name: f.Name, Help: f.Help, Type: f.Type})
			i = len(all) - 1
		}
		seen := map[string]bool{}
		for _, m := range all[i].Metric {
			seen[series(m)] = true
		}
		for _, m := range f.Metric {
			if !seen[series(m)] {
				all[i].Metric = append(all[i].Metric, m)
			}
		}
	}
	return all, err
}

// series is the identity of a metric within its family. Labels come sorted by name.
func series(m *dto.Metric) (id string) {
	for _, l := range m.Label {
		id += l.GetName() + "\xff" + l.GetValue() + "\xff"
	}
	return id
}
