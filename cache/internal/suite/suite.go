// Package suite is the harness of the cache's tests, which are in its subdirectories:
//
//	read      single and batch reads, consistency levels, missing rows, TTLs, refreshes and stale values
//	load      leases, hedging, nested loaders, panics and the load limit
//	write     Set, conditional writes, transactions, and the invalidation of keys, tags and whole caches
//	data      keys, codecs, entry formats, indexes, dependencies, live objects and the local tier
//	operate   Check, permissions, telemetry, modes and audits
//	faults    Redis outages, a failing bus, paused processes and Close
//	topology  Sentinel, Cluster, failovers and the fault matrix
//
// A [World] is a Redis and a fake database, and an [Instance] is one process with one cache. A [Gate] holds a load and a
// [Valve] holds a Redis command, so that a test can force an order of events. inside.go reaches behind the public API.
//
//	w := NewWorld(t)
//	a, b := w.Instance(t), w.Instance(t)
//	w.Put("k", V1)
//	a.MustGetFrom(t, "k", V1, cache.TierLoader)
//	AwaitIdle(t, a.Client) // Get returns before the value is stored
//	b.MustGetFrom(t, "k", V1, cache.TierRedis)
//
// The tests use the harness on almost every line, so they import it with a dot.
package suite

import (
	"log/slog"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Main implements TestMain.
func Main(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // expected warnings would bury failures
	redistest.Run(m)
}
