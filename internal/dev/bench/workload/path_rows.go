package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// A row is a workload of the paths subcommand, and the implementations that run it.
type row struct {
	name, about string
	unit        unit
	times       int     // repetitions, if not the default
	extra       string  // the name of result.extra, if it is used
	mayBeZero   bool    // the value is a level that a slow machine may not reach
	reference   subject // optional
	subjects    []subject
}

// all returns the reference, if any, followed by the subjects.
func (r row) all() []subject {
	if r.reference.measure == nil {
		return slices.Clone(r.subjects)
	}
	return append([]subject{r.reference}, r.subjects...)
}

// A subject is one implementation of a row.
type subject struct {
	name     string
	optional bool // another library, measured only with -peers
	measure  func(job) (result, error)
	binary   string // another build that measures it, for -against
}

func (s subject) label() string {
	if s.binary == "" {
		return s.name
	}
	return s.name + "@" + filepath.Base(s.binary)
}

func optional(name string, measure func(job) (result, error)) subject {
	return subject{name: name, optional: true, measure: measure}
}

// A unit converts result.value for display.
type unit struct {
	name    string
	convert func(float64) float64
}

func scaled(name string, factor float64) unit {
	return unit{name, func(v float64) float64 { return v * factor }}
}

var callsPerSecond = unit{"calls/s", func(seconds float64) float64 { return 1 / seconds }}

// trips counts round trips to Redis. Several callers can share one.
const trips = "trips/call"

func pathRows() []row { return slices.Concat(cacheRows(), lockRows(), limitRows(), fleetRows()) }

func cacheRows() []row {
	return []row{
		localHitRow(1), localHitRow(16),
		{
			name: "local-telemetry", about: "local hit inside a recorded span, with metrics collected ten times a second, callers: 1", unit: scaled("ns/call", 1e9),
			reference: subject{name: "nearside without telemetry", measure: driven(1, nearHit)},
			subjects:  []subject{{name: "nearside with telemetry", measure: driven(1, instrumentedHit)}},
		},
		redisHitRow("redis", 1, 15, standalone), redisHitRow("redis", 64, 0, standalone), redisHitRow("cluster", 64, 0, cluster),
		{
			name: "miss-64", about: "each key is read once, loader of 1 ms, callers: 64", unit: scaled("µs/call", 1e6), extra: trips,
			reference: subject{name: "GET, load, SET", measure: driven(64, missByHand)},
			subjects: []subject{
				{name: "nearside", measure: driven(64, nearMiss)},
				optional("go-redis/cache Once", driven(64, goRedisCacheMiss)),
			},
		},
		{
			name: "refresh", about: "a hot key that is refreshed repeatedly, 4 clients x 8 callers",
			unit: scaled("longest wait / load time", 1), extra: "loads/refresh",
			subjects: []subject{{name: "nearside", measure: nearRefresh}, optional("sturdyc", sturdycRefresh)},
		},
		{
			name: "changed", about: "median time from an UPDATE in PostgreSQL to the invalidation in another process", unit: scaled("ms", 1e3),
			reference: subject{name: "Invalidate", measure: changed(false, 0)},
			subjects:  []subject{{name: "pgfeed", measure: changed(true, 0)}},
		},
		{
			name: "changed-rarely", about: "median time from an UPDATE to its invalidation, with 100 ms between updates", unit: scaled("ms", 1e3),
			reference: subject{name: "Invalidate", measure: changed(false, 100*time.Millisecond)},
			subjects:  []subject{{name: "pgfeed", measure: changed(true, 100*time.Millisecond)}},
		},
		{
			name: "changed-often", about: "median time from an UPDATE to its invalidation, with 300 updates a second", unit: scaled("ms", 1e3),
			reference: subject{name: "Invalidate", measure: changedSteadily(false, 300)},
			subjects:  []subject{{name: "pgfeed", measure: changedSteadily(true, 300)}},
		},
		{
			name: "middleware", about: "an empty GET through the middleware of package tables, callers: 1", unit: scaled("µs/call", 1e6), extra: trips,
			reference: subject{name: "PING", measure: driven(1, ping)},
			subjects:  []subject{{name: "nearside", measure: driven(1, emptyRequest)}},
		},
		{
			name: "stampede", about: "8 clients x 64 callers read one cold key, loader of 50 ms",
			unit: scaled("p99 wait / load time", 1), extra: "loads/key",
			subjects: []subject{{name: "nearside", measure: stampede}},
		},
		{
			name: "memory", times: 3, about: "heap used by a million local entries with 12-byte keys and 16-byte values", unit: scaled("bytes/entry", 1),
			reference: subject{name: "ristretto with TTL", measure: ristrettoMemory},
			subjects:  []subject{{name: "nearside", measure: nearMemory(2)}, {name: "nearside, full", measure: nearMemory(1)}, optional("otter", otterMemory)},
		},
	}
}

func localHitRow(callers int) row {
	return row{
		name: fmt.Sprint("local-", callers), about: fmt.Sprint("local hit of a struct with a TTL, callers: ", callers),
		unit: scaled("ns/call", 1e9), extra: trips,
		reference: subject{name: "ristretto Get", measure: driven(callers, ristrettoHit)},
		subjects: []subject{
			{name: "nearside", measure: driven(callers, nearHit)},
			optional("otter Get", driven(callers, otterHit)),
			optional("sturdyc GetOrFetch", driven(callers, sturdycHit)),
		},
	}
}

func redisHitRow(name string, callers, times int, on topology) row {
	return row{
		name: fmt.Sprint(name, "-", callers), about: fmt.Sprint("Redis hit of 100 bytes without a local tier, callers: ", callers),
		unit: callsPerSecond, times: times, extra: trips,
		reference: subject{name: "go-redis GET", measure: on(callers, goRedisGet)},
		subjects: []subject{
			{name: "nearside", measure: on(callers, nearGet)},
			optional("go-redis AutoPipeline", on(callers, autoPipelineGet)),
			optional("rueidis, 1 connection", on(callers, rueidisGet)),
		},
	}
}

// longLived is the policy for rows without expiry or eviction. The local tier has room for twice the keys.
func longLived(keys int) cache.Policy {
	return cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, LocalEntries: int64(2 * keys), LocalBytes: int64(keys) << 10}
}

var noLocal = cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}
