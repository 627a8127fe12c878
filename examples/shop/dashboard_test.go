package main

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// TestTelemetry_DashboardQueriesReturnData checks that every dashboard query returns data once the shop has
// served requests.
func TestTelemetry_DashboardQueriesReturnData(t *testing.T) {
	text, err := os.ReadFile("../../metrics/dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}
	server := redistest.Start(t)
	s := startLimited(t, "redis://"+server.Addr(), "", 1000)
	worker, _ := startWorker(t, server)
	other := startLimited(t, "redis://"+server.Addr(), "", 1000) // its reads are Redis hits
	ask := startPrometheus(t, "", s.inside, other.inside, worker)
	for id := range int64(20) {
		s.get(t, id+1)
		other.get(t, id+1)
	}
	if len(dashboard.Panels) == 0 {
		t.Error("the dashboard is empty")
	}
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			query := strings.NewReplacer("$__rate_interval", "1m", "$job", "shop", "$cache", "product").Replace(target.Expr)
			redistest.Eventually(t, panel.Title+": "+query, func() bool { return ask(query) > 0 })
		}
	}
}
