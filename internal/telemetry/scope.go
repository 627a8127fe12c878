// Package telemetry connects the packages to OpenTelemetry. It defines all instruments in one catalog,
// reads counters at collection time, and creates spans only under a recording parent.
package telemetry

import (
	"context"
	"errors"
	"reflect"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

// Providers selects the OpenTelemetry providers. A nil field selects the global provider.
type Providers struct {
	Tracer trace.TracerProvider
	Meter  metric.MeterProvider

	// Name distinguishes several clients, lockers or limiters in one process, which would otherwise
	// overwrite each other's gauges. It is reported as the attribute nearside.instance.
	Name string
}

// Scope is the telemetry of one package.
type Scope struct {
	tracer trace.Tracer
	meter  metric.Meter
	name   string
}

// Open returns the scope of the package with the given import path.
func Open(p Providers, path string) *Scope {
	if p.Tracer == nil {
		p.Tracer = otel.GetTracerProvider()
	}
	if p.Meter == nil {
		p.Meter = otel.GetMeterProvider()
	}
	return &Scope{tracer: p.Tracer.Tracer(path), meter: p.Meter.Meter(path), name: p.Name}
}

// Reading records the values of observable instruments.
type Reading struct {
	name     string
	observer metric.Observer
	ints     map[string]metric.Int64Observable
	floats   map[string]metric.Float64Observable
}

// Int records the value of a counter or gauge. attributes holds alternating names and values.
func (r *Reading) Int(name string, value int64, attributes ...string) {
	if instrument := r.ints[name]; instrument != nil { // nil if the SDK rejected the instrument
		r.observer.ObserveInt64(instrument, value, withAttributes(r.name, attributes))
	}
}

// Count is like Int for an unsigned value.
func (r *Reading) Count(name string, value uint64, attributes ...string) {
	r.Int(name, int64(value), attributes...)
}

// Bool records 1 or 0.
func (r *Reading) Bool(name string, value bool, attributes ...string) {
	n := int64(0)
	if value {
		n = 1
	}
	r.Int(name, n, attributes...)
}

// Float records the value of a gauge in seconds.
func (r *Reading) Float(name string, value float64, attributes ...string) {
	if instrument := r.floats[name]; instrument != nil {
		r.observer.ObserveFloat64(instrument, value, withAttributes(r.name, attributes))
	}
}

// withAttributes converts alternating names and values to an option, and adds the instance name.
func withAttributes(instance string, attributes []string) metric.MeasurementOption {
	all := make([]attribute.KeyValue, 0, 1+len(attributes)/2)
	if instance != "" {
		all = append(all, attribute.String(Instance, instance))
	}
	for i := 0; i+1 < len(attributes); i += 2 {
		all = append(all, attribute.String(attributes[i], attributes[i+1]))
	}
	return metric.WithAttributes(all...)
}

// Observe registers the named counters and gauges, and calls read at each collection until stop is called.
func (s *Scope) Observe(names []string, read func(*Reading)) (stop func() error, err error) {
	r := Reading{name: s.name, ints: map[string]metric.Int64Observable{}, floats: map[string]metric.Float64Observable{}}
	var all []metric.Observable
	for _, name := range names {
		i := Find(name)
		about := metric.WithDescription(i.About)
		unit := metric.WithUnit(i.Unit)
		var createErr error
		switch {
		case i.Kind == Counter:
			var instrument metric.Int64ObservableCounter
			instrument, createErr = s.meter.Int64ObservableCounter(name, about, unit)
			if createErr == nil {
				r.ints[name] = instrument
				all = append(all, instrument)
			}
		case i.Kind == UpDownCounter:
			var instrument metric.Int64ObservableUpDownCounter
			instrument, createErr = s.meter.Int64ObservableUpDownCounter(name, about, unit)
			if createErr == nil {
				r.ints[name] = instrument
				all = append(all, instrument)
			}
		case i.Unit == "s":
			var instrument metric.Float64ObservableGauge
			instrument, createErr = s.meter.Float64ObservableGauge(name, about, unit)
			if createErr == nil {
				r.floats[name] = instrument
				all = append(all, instrument)
			}
		default:
			var instrument metric.Int64ObservableGauge
			instrument, createErr = s.meter.Int64ObservableGauge(name, about, unit)
			if createErr == nil {
				r.ints[name] = instrument
				all = append(all, instrument)
			}
		}
		if createErr != nil {
			otel.Handle(createErr) // a rejected instrument must not prevent the client from opening
		}
	}
	registration, err := s.meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		reading := r
		reading.observer = o
		read(&reading)
		return nil
	}, all...)
	if err != nil {
		return nil, err
	}
	return registration.Unregister, nil
}

// Timer records durations or sizes in a histogram.
type Timer struct {
	histogram metric.Float64Histogram
	name      string // of the instance
}

// Timer returns the named histogram.
func (s *Scope) Timer(name string) Timer {
	i := Find(name)
	buckets := []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 60, 600, 3600}
	if i.Unit != "s" {
		buckets = []float64{1, 2, 5, 10, 20, 50, 100, 200, 500}
	}
	h, err := s.meter.Float64Histogram(name, metric.WithDescription(i.About), metric.WithUnit(i.Unit), metric.WithExplicitBucketBoundaries(buckets...))
	if err != nil {
		otel.Handle(err)
	}
	return Timer{h, s.name}
}

// Record records a value.
func (t Timer) Record(ctx context.Context, value float64, attributes ...string) {
	switch {
	case t.histogram == nil || !t.histogram.Enabled(ctx):
	case t.name == "" && len(attributes) == 0:
		t.histogram.Record(ctx, value)
	default:
		t.histogram.Record(ctx, value, withAttributes(t.name, attributes))
	}
}

// Span wraps a span. The zero value, which is used if the caller is not traced, does nothing.
type Span struct{ span trace.Span }

// Start starts a child span if ctx has a recording span.
func (s *Scope) Start(ctx context.Context, name string) (context.Context, Span) {
	if !trace.SpanFromContext(ctx).IsRecording() {
		return ctx, Span{}
	}
	return s.start(ctx, name)
}

// StartBehind starts a new trace for background work, linked to the span that triggered it.
func (s *Scope) StartBehind(ctx context.Context, trigger trace.SpanContext, name string) (context.Context, Span) {
	if !trigger.IsSampled() {
		return ctx, Span{}
	}
	return s.start(ctx, name, trace.WithNewRoot(), trace.WithLinks(trace.Link{SpanContext: trigger}))
}

// start returns ctx unchanged if the new span is not recording, so that it does not hide the caller's span.
func (s *Scope) start(ctx context.Context, name string, options ...trace.SpanStartOption) (context.Context, Span) {
	child, span := s.tracer.Start(ctx, name, options...)
	if !span.IsRecording() {
		span.End()
		return ctx, Span{}
	}
	return child, Span{span}
}

// Context returns the span context, for use in links.
func (s Span) Context() trace.SpanContext {
	if s.span == nil {
		return trace.SpanContext{}
	}
	return s.span.SpanContext()
}

// Text adds an attribute.
func (s Span) Text(name, value string) {
	if s.span != nil {
		s.span.SetAttributes(attribute.String(name, value))
	}
}

// Int adds an attribute.
func (s Span) Int(name string, value int64) {
	if s.span != nil {
		s.span.SetAttributes(attribute.Int64(name, value))
	}
}

// Bool adds an attribute.
func (s Span) Bool(name string, value bool) {
	if s.span != nil {
		s.span.SetAttributes(attribute.Bool(name, value))
	}
}

// End ends the span. A non-empty error kind marks it as failed. Error messages are not recorded,
// because they may contain keys and addresses.
func (s Span) End(kind string) {
	if s.span == nil {
		return
	}
	if kind != "" {
		s.span.SetAttributes(attribute.String(ErrorType, kind))
		s.span.SetStatus(codes.Error, kind)
	}
	s.span.End()
}

// Link records that the span of ctx waited for the work of another span.
func Link(ctx context.Context, to trace.SpanContext) {
	if span := trace.SpanFromContext(ctx); to.IsValid() && span.IsRecording() {
		span.AddLink(trace.Link{SpanContext: to})
	}
}

// Known maps a sentinel error to its kind.
type Known struct {
	Err  error
	Kind string
}

// KindOf returns a low-cardinality value for the attribute error.type. The first matching sentinel wins.
func KindOf(err error, known []Known) string {
	if err == nil {
		return ""
	}
	for _, k := range known {
		if errors.Is(err, k.Err) {
			return k.Kind
		}
	}
	switch {
	case errors.Is(err, context.Canceled):
		return "canceled"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	}
	for inner := err; inner != nil; inner = errors.Unwrap(inner) {
		err = inner
	}
	return reflect.TypeOf(err).String()
}
