package main

import (
	"context"
	"errors"
	"net/http"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	otelprometheus "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/trace"

	"github.com/go-nearside/nearside/metrics"
)

// telemetry exports metrics to Prometheus, and traces to the collector at OTEL_EXPORTER_OTLP_ENDPOINT if that
// is set.
type telemetry struct {
	metrics.Providers
	page   http.Handler // GET /metrics
	meter  *metric.MeterProvider
	tracer *trace.TracerProvider
}

func openTelemetry(ctx context.Context) (*telemetry, error) {
	registry := prometheus.NewRegistry()
	exporter, err := otelprometheus.New(otelprometheus.WithRegisterer(registry), otelprometheus.WithoutScopeInfo())
	if err != nil {
		return nil, err
	}
	options := []trace.TracerProviderOption{trace.WithSampler(trace.NeverSample())}
	if os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != "" {
		traces, err := otlptracehttp.New(ctx)
		if err != nil {
			return nil, err
		}
		options = []trace.TracerProviderOption{trace.WithBatcher(traces)} // OTEL_TRACES_SAMPLER controls sampling
	}
	t := &telemetry{
		page:  promhttp.HandlerFor(registry, promhttp.HandlerOpts{}),
		meter: metric.NewMeterProvider(metric.WithReader(exporter)), tracer: trace.NewTracerProvider(options...),
	}
	t.Providers = metrics.Providers{Meter: t.meter, Tracer: t.tracer}
	return t, nil
}

// watch exports the pool metrics of a Redis client.
func (t *telemetry) watch(rdb *redis.Client) (stop func() error, err error) {
	return metrics.Pool(rdb, "main", t.Providers)
}

// requests records a span and a duration for each request. The spans of nearside are its children.
func (t *telemetry) requests(next http.Handler) http.Handler {
	return otelhttp.NewHandler(next, "request", otelhttp.WithMeterProvider(t.meter), otelhttp.WithTracerProvider(t.tracer))
}

// close flushes pending telemetry.
func (t *telemetry) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout)
	defer cancel()
	return errors.Join(t.tracer.Shutdown(ctx), t.meter.Shutdown(ctx))
}
