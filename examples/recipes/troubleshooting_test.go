package recipes

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMetrics_AreExported(t *testing.T) {
	routes := http.NewServeMux()
	client, err := openWithMetrics(redistest.Start(t).Client(t), routes)
	must(t, err)
	defer client.Close()
	numbers, err := cache.New(client, "number", cache.Single(func(_ context.Context, n int) (int, error) { return n, nil }), cache.Policy{TTL: time.Hour})
	must(t, err)
	_, err = numbers.Get(t.Context(), 1)
	must(t, err)
	w := httptest.NewRecorder()
	routes.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if !regexp.MustCompile(`nearside_cache_requests_total\{nearside_cache_name="number",nearside_outcome="miss".*\} 1\n`).Match(w.Body.Bytes()) {
		t.Errorf("the miss is not counted in:\n%s", w.Body)
	}
}
