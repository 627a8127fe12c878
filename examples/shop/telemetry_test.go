package main

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// TestTelemetry_PrometheusScrapesDocumentedMetrics checks that a real Prometheus finds the metrics under the
// Prometheus form of the names in docs/metrics.md.
func TestTelemetry_PrometheusScrapesDocumentedMetrics(t *testing.T) {
	s := start(t, "redis://"+redistest.Start(t).Addr(), "")
	ask := startPrometheus(t, "", s.inside)
	for range 10 {
		s.get(t, 1)
	}
	for _, query := range []string{
		`sum(nearside_cache_requests_total{nearside_cache_name="product"}) >= 10`,
		`histogram_quantile(0.99, sum by (le) (nearside_cache_load_duration_seconds_bucket)) > 0`,
		`nearside_bus_live == 1`,
		`nearside_redis_open_breakers == 0`,
		`db_client_connection_count{db_client_connection_pool_name="main"} >= 0`,
		`sum(http_server_request_duration_seconds_count) >= 10`,
	} {
		redistest.Eventually(t, query, func() bool { return ask(query) > 0 })
	}
}

// TestTelemetry_TracesReachCollector checks that a collector receives the span of a request and the library's
// spans for it.
func TestTelemetry_TracesReachCollector(t *testing.T) {
	var mu sync.Mutex
	var sent []byte // guarded by mu
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		sent = append(sent, body...)
	}))
	defer collector.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL)
	s := start(t, "", "")
	s.get(t, 1)
	if err := s.stop(); err != nil { // flushes the spans
		t.Fatal(err)
	}
	mu.Lock()
	defer mu.Unlock()
	for _, name := range []string{"request", "cache.get", "cache.load"} {
		if !bytes.Contains(sent, []byte(name)) {
			t.Errorf("no span %s in %d bytes", name, len(sent))
		}
	}
}
