package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/internal/transport"
)

// The metrics are the counters of Stats, which are read on collection. internal/telemetry defines their names.

const scopeName = "github.com/go-nearside/nearside/cache"

// observe registers the counters of the client and its caches.
func (c *clientState) observe() (err error) {
	c.unobserve, err = c.rt.Telemetry.Observe([]string{
		telemetry.Requests, telemetry.Loads, telemetry.Refreshes, telemetry.Degraded, telemetry.StaleAnswers, telemetry.Fills, telemetry.Dropped,
		telemetry.LocalSize, telemetry.Unreadable, telemetry.Invalidations, telemetry.Unconfirmed, telemetry.Pending, telemetry.Bypassed, telemetry.Unpublished,
		telemetry.Replayed, telemetry.ReplayOverflows, telemetry.LoadsNow, telemetry.LoadsWaiting, telemetry.LoadsShed, telemetry.RedisErrors, telemetry.OpenBreakers,
		telemetry.TagInvalidations, telemetry.TagsPending, telemetry.RedisStuck, telemetry.BusLive, telemetry.BusGaps, telemetry.BusLag, telemetry.BusReceived,
		telemetry.Audits, telemetry.CacheMode,
	}, func(r *telemetry.Reading) {
		s := c.Stats()
		r.Int(telemetry.LoadsNow, int64(s.LoadsRunning))
		r.Int(telemetry.LoadsWaiting, int64(s.LoadsWaiting))
		r.Count(telemetry.LoadsShed, s.Overloaded)
		for class := range c.health.errors { // includes zeros, because Prometheus cannot detect an increase from a missing series
			if class := transport.Class(class); class.Fault() {
				r.Count(telemetry.RedisErrors, c.health.errors[class].Load(), telemetry.ErrorType, class.String())
			}
		}
		r.Int(telemetry.OpenBreakers, int64(s.OpenBreakers))
		r.Count(telemetry.TagInvalidations, s.TagsInvalidated, telemetry.Source, "local")
		r.Count(telemetry.TagInvalidations, s.TagsReceived, telemetry.Source, "remote")
		r.Int(telemetry.TagsPending, int64(s.UnconfirmedTags))
		r.Int(telemetry.RedisStuck, int64(s.StuckCalls))
		if c.bus != nil {
			h := c.bus.Health()
			r.Bool(telemetry.BusLive, h.Live)
			r.Float(telemetry.BusLag, h.Lag.Seconds())
			r.Count(telemetry.BusReceived, h.Received)
			for cause, n := range h.Gaps {
				r.Count(telemetry.BusGaps, n, telemetry.Cause, cause)
			}
		}
		for _, cache := range c.listed() {
			cache.report(r)
		}
	})
	return err
}

// watchTrips records the round trips to Redis.
func (c *clientState) watchTrips() func(took time.Duration, commands int, err error) {
	duration := c.rt.Telemetry.Timer(telemetry.RedisTime)
	size := c.rt.Telemetry.Timer(telemetry.RedisKeys)
	return func(took time.Duration, commands int, err error) {
		ctx := context.Background()
		if err != nil {
			duration.Record(ctx, took.Seconds(), telemetry.ErrorType, transport.Classify(err).String())
			return
		}
		duration.Record(ctx, took.Seconds())
		size.Record(ctx, float64(commands))
	}
}

// report reports the counters of a cache.
func (c *core) report(r *telemetry.Reading) {
	s := c.stats()
	count := func(name, attribute string, values map[string]uint64) {
		for value, n := range values {
			r.Count(name, n, telemetry.CacheName, c.Name, attribute, value)
		}
	}
	count(telemetry.Requests, telemetry.Outcome, map[string]uint64{"local": s.LocalHits, "redis": s.RedisHits, "miss": c.Counters.Awaited.Load(), "joined": s.Joined})
	count(telemetry.Loads, telemetry.Outcome, map[string]uint64{"ok": c.Counters.Loaded.Load(), "failed": s.LoadErrors})
	count(telemetry.Fills, telemetry.Outcome, map[string]uint64{
		"kept": s.Fills, "refused": s.FillsRefused, "failed": s.FillErrors, "too_large": s.TooLarge, "old_version": s.OldVersions,
		"untrackable": s.Untrackable,
	})
	count(telemetry.Dropped, telemetry.Cause, map[string]uint64{"invalidated": s.LocalOvertaken, "no_room": s.LocalRejected})
	count(telemetry.Unreadable, telemetry.Cause, map[string]uint64{
		"broken": s.BadFrames + s.WrongTypes, "foreign": s.ForeignFrames, "other_type": s.OtherShapes, "newer_release": s.NewerSchema, "void": s.VoidFrames,
		"dependency": s.Outdated, "codec": s.DecodeErrors,
	})
	count(telemetry.Invalidations, telemetry.Source, map[string]uint64{"local": s.Invalidated, "remote": s.Received})
	count(telemetry.Audits, telemetry.Outcome, map[string]uint64{
		"match": s.AuditMatches, "mismatch": s.AuditMismatches, "inconclusive": s.AuditsInconclusive, "skipped": s.AuditsSkipped,
	})
	current := c.mode()
	for _, mode := range modes {
		r.Bool(telemetry.CacheMode, mode == current, telemetry.CacheName, c.Name, telemetry.Mode, string(mode))
	}
	for name, n := range map[string]uint64{
		telemetry.Refreshes: s.Refreshes, telemetry.Degraded: s.Degraded, telemetry.Unconfirmed: s.Unconfirmed, telemetry.Unpublished: s.Unpublished,
		telemetry.Replayed: s.Replayed, telemetry.ReplayOverflows: s.ReplayOverflows,
	} {
		r.Count(name, n, telemetry.CacheName, c.Name)
	}
	for i, why := range base.StaleReasons {
		if i > 0 {
			r.Count(telemetry.StaleAnswers, c.Counters.Stale[i].Load(), telemetry.CacheName, c.Name, telemetry.Why, string(why))
		}
	}
	r.Int(telemetry.LocalSize, s.LocalBytes, telemetry.CacheName, c.Name)
	r.Int(telemetry.Pending, int64(s.UnconfirmedKeys), telemetry.CacheName, c.Name)
	r.Bool(telemetry.Bypassed, s.Bypassed, telemetry.CacheName, c.Name)
}
