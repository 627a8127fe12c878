package recipes

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/redis/go-redis/v9"
	otelprometheus "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/metrics"
)

func openWithMetrics(rdb *redis.Client, routes *http.ServeMux) (*cache.Client, error) {
	registry := prometheus.NewRegistry()
	exporter, err := otelprometheus.New(otelprometheus.WithRegisterer(registry))
	if err != nil {
		return nil, err
	}
	routes.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	telemetry := metrics.Providers{Meter: metric.NewMeterProvider(metric.WithReader(exporter))}
	return cache.Open(rdb, cache.Config{Telemetry: telemetry})
}
