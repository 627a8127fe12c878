// Package metrics configures OpenTelemetry metrics and traces for caches, feeds, locks and limiters.
//
//	telemetry := metrics.Providers{Tracer: tracerProvider, Meter: meterProvider}
//	client, err := cache.Open(rdb, cache.Config{Telemetry: telemetry})
//
// The global providers are used by default. [Pool] adds connection pool metrics. Set Providers.Name to
// distinguish several clients in one process. The metrics are listed in
// https://github.com/go-nearside/nearside/blob/main/docs/metrics.md.
//
// Telemetry adds no cost to a local hit, because counters are read at collection time. Histograms cover
// loads, locks and round trips. Attributes have low cardinality and never include keys, values, lock
// names, identities, addresses or error messages.
//
// # Traces
//
// Spans are created only under a recording parent span.
//
//	cache.get, cache.get_many   a read that missed both tiers; links to the load if it joined one
//	cache.load                  a loader call, and the parent of its queries
//	cache.refresh               a background reload, in a new trace linked to the triggering request
//	cache.audit                 the load of an audit, linked in the same way
//	lock.acquire, lock.hold     acquiring and holding a lock
//	limit.allow                 a rate limit decision sent to Redis
package metrics

//go:generate go test -run TestInstruments_PageIsCurrent -update .
