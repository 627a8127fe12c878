// Package telemetrytest records OpenTelemetry metrics and spans for tests.
package telemetrytest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/go-nearside/nearside/internal/telemetry"
)

// Recorder is an in-memory OpenTelemetry SDK.
type Recorder struct {
	telemetry.Providers

	spans  *tracetest.InMemoryExporter
	reader *metric.ManualReader
}

// New returns a Recorder that samples every trace.
func New(t testing.TB) *Recorder {
	r := &Recorder{spans: tracetest.NewInMemoryExporter(), reader: metric.NewManualReader()}
	r.Tracer = trace.NewTracerProvider(trace.WithSyncer(r.spans))
	r.Meter = metric.NewMeterProvider(metric.WithReader(r.reader))
	return r
}

// Spans returns the spans that have ended.
func (r *Recorder) Spans() tracetest.SpanStubs { return r.spans.GetSpans() }

// Named returns the ended spans of a name, in their order.
func (r *Recorder) Named(name string) (spans tracetest.SpanStubs) {
	for _, s := range r.spans.GetSpans() {
		if s.Name == name {
			spans = append(spans, s)
		}
	}
	return spans
}

// Points returns the current value of each series, keyed by "name{attribute=value,...}". For a histogram, it
// is the count.
func (r *Recorder) Points(t testing.TB) map[string]float64 {
	t.Helper()
	var all metricdata.ResourceMetrics
	if err := r.reader.Collect(context.Background(), &all); err != nil {
		t.Fatal(err)
	}
	points := map[string]float64{}
	for _, scope := range all.ScopeMetrics {
		for _, m := range scope.Metrics {
			switch data := m.Data.(type) {
			case metricdata.Sum[int64]:
				take(points, m.Name, data.DataPoints, func(p metricdata.DataPoint[int64]) (attribute.Set, float64) { return p.Attributes, float64(p.Value) })
			case metricdata.Gauge[int64]:
				take(points, m.Name, data.DataPoints, func(p metricdata.DataPoint[int64]) (attribute.Set, float64) { return p.Attributes, float64(p.Value) })
			case metricdata.Gauge[float64]:
				take(points, m.Name, data.DataPoints, func(p metricdata.DataPoint[float64]) (attribute.Set, float64) { return p.Attributes, p.Value })
			case metricdata.Histogram[float64]:
				take(points, m.Name, data.DataPoints, func(p metricdata.HistogramDataPoint[float64]) (attribute.Set, float64) {
					return p.Attributes, float64(p.Count)
				})
			default:
				t.Fatalf("%s is a %T", m.Name, data)
			}
		}
	}
	return points
}

func take[P any](points map[string]float64, name string, from []P, read func(P) (attribute.Set, float64)) {
	for _, p := range from {
		set, value := read(p)
		var texts []string
		for _, a := range set.ToSlice() {
			texts = append(texts, fmt.Sprintf("%s=%s", a.Key, a.Value.String()))
		}
		points[name+"{"+strings.Join(texts, ",")+"}"] = value
	}
}

// Names returns the names of the current series.
func (r *Recorder) Names(t testing.TB) []string {
	t.Helper()
	names := map[string]bool{}
	for series := range r.Points(t) {
		name, _, _ := strings.Cut(series, "{")
		names[name] = true
	}
	return slices.Sorted(maps.Keys(names))
}
