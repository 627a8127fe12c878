package main

import (
	"context"
	"net/http"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// health is the response of /healthz. The status is 200 while the instance can serve any product, which needs
// the database but not Redis, and otherwise 503.
type health struct {
	client *cache.Client
	db     *store
}

type healthReport struct {
	Ready    bool   `json:"ready"`
	Database string `json:"database"`
	// Redis counts the errors since startup, by kind.
	Redis map[string]uint64 `json:"redis_errors"`
	// Breakers is the number of Redis nodes being bypassed, and Waiting the number of queued loads.
	Breakers int       `json:"open_breakers"`
	Waiting  int       `json:"loads_waiting"`
	Bus      busReport `json:"bus"`
}

// busReport describes whether this instance receives invalidations. While it does not, local entries expire
// early.
type busReport struct {
	Live  bool              `json:"live"`
	Since time.Time         `json:"since"`
	LagMS float64           `json:"lag_ms"`
	Gaps  map[string]uint64 `json:"gaps"`
}

func (h *health) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	stats := h.client.Stats()
	report := healthReport{Ready: true, Database: "ok", Redis: stats.RedisErrors, Breakers: stats.OpenBreakers, Waiting: stats.LoadsWaiting}
	if err := h.db.ping(ctx); err != nil {
		report.Ready, report.Database = false, "unavailable"
	}
	bus := h.client.Bus().Health()
	report.Bus = busReport{bus.Live, bus.Since, float64(bus.Lag.Microseconds()) / 1000, bus.Gaps}
	status := http.StatusOK
	if !report.Ready {
		status = http.StatusServiceUnavailable
	}
	writeJSON(w, status, report)
}
