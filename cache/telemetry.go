package cache

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/internal/transport"
)

// What the caches tell OpenTelemetry. The counters are those of Stats, read when somebody collects;
// the names are in internal/telemetry.

const scopeName = "github.com/go-nearside/nearside/cache"

// observe has the counters of the client and of its caches read.
func (c *Client) observe() (err error) {
	c.unobserve, err = c.telemetry.Observe([]string{
		telemetry.Requests, telemetry.Loads, telemetry.Refreshes, telemetry.Degraded, telemetry.StaleAnswers, telemetry.Fills, telemetry.Dropped,
		telemetry.LocalSize, telemetry.Unreadable, telemetry.Invalidations, telemetry.Unconfirmed, telemetry.Pending, telemetry.Bypassed, telemetry.Unpublished,
		telemetry.LoadsNow, telemetry.LoadsWaiting, telemetry.LoadsShed, telemetry.RedisErrors, telemetry.OpenBreakers,
		telemetry.TagInvalidations, telemetry.TagsPending, telemetry.RedisStuck, telemetry.BusLive, telemetry.BusGaps, telemetry.BusLag, telemetry.BusReceived,
	}, func(r *telemetry.Reading) {
		s := c.Stats()
		r.Int(telemetry.LoadsNow, int64(s.LoadsRunning))
		r.Int(telemetry.LoadsWaiting, int64(s.LoadsWaiting))
		r.Count(telemetry.LoadsShed, s.Overloaded)
		for class := range c.errors { // all of them, since Prometheus does not see an increase from nothing to 1
			if class := transport.Class(class); class.Fault() {
				r.Count(telemetry.RedisErrors, c.errors[class].Load(), telemetry.ErrorType, class.String())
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
		for _, cache := range c.members() {
			cache.report(r)
		}
	})
	return err
}

// watchTrips records the round trips to Redis.
func (c *Client) watchTrips() func(took time.Duration, commands int, err error) {
	duration, size := c.telemetry.Timer(telemetry.RedisTime), c.telemetry.Timer(telemetry.RedisKeys)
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

// report gives the counters of a cache.
func (c *Cache[K, V]) report(r *telemetry.Reading) {
	s := c.Stats()
	count := func(name, attribute string, values map[string]uint64) {
		for value, n := range values {
			r.Count(name, n, telemetry.CacheName, c.name, attribute, value)
		}
	}
	count(telemetry.Requests, telemetry.Outcome, map[string]uint64{"local": s.LocalHits, "redis": s.RedisHits, "miss": c.stats.missed.Load(), "joined": s.Joined})
	count(telemetry.Loads, telemetry.Outcome, map[string]uint64{"ok": c.stats.loadedKeys.Load(), "failed": s.LoadErrors})
	count(telemetry.Fills, telemetry.Outcome, map[string]uint64{"kept": s.Fills, "refused": s.FillsRefused, "failed": s.FillErrors, "too_large": s.TooLarge, "old_version": s.OldVersions})
	count(telemetry.Dropped, telemetry.Cause, map[string]uint64{"invalidated": s.LocalOvertaken, "no_room": s.LocalRejected})
	count(telemetry.Unreadable, telemetry.Cause, map[string]uint64{
		"broken": s.BadFrames + s.WrongTypes, "foreign": s.ForeignFrames, "other_type": s.OtherShapes, "newer_release": s.NewerSchema, "void": s.VoidFrames,
		"codec": s.DecodeErrors,
	})
	count(telemetry.Invalidations, telemetry.Source, map[string]uint64{"local": s.Invalidated, "remote": s.Received})
	for name, n := range map[string]uint64{
		telemetry.Refreshes: s.Refreshes, telemetry.Degraded: s.Degraded, telemetry.Unconfirmed: s.Unconfirmed, telemetry.Unpublished: s.Unpublished,
	} {
		r.Count(name, n, telemetry.CacheName, c.name)
	}
	for i, why := range staleReasons {
		if i > 0 {
			r.Count(telemetry.StaleAnswers, c.stats.stale[i].Load(), telemetry.CacheName, c.name, telemetry.Why, string(why))
		}
	}
	r.Int(telemetry.LocalSize, s.LocalBytes, telemetry.CacheName, c.name)
	r.Int(telemetry.Pending, int64(s.UnconfirmedKeys), telemetry.CacheName, c.name)
	r.Bool(telemetry.Bypassed, s.Bypassed, telemetry.CacheName, c.name)
}

// times are the histograms of a cache.
type times struct{ load, age telemetry.Timer }

func newTimes(s *telemetry.Scope) times {
	return times{load: s.Timer(telemetry.LoadTime), age: s.Timer(telemetry.Age)}
}

// recordAge records how old an answer was.
func (c *Cache[K, V]) recordAge(a *answer[V]) {
	if a.loaded == 0 {
		return
	}
	stale := "false"
	if a.stale {
		stale = "true"
	}
	age := time.Duration(max(0, c.client.clock.Now()-a.loaded))
	c.times.age.Record(context.Background(), age.Seconds(), telemetry.CacheName, c.name, telemetry.Stale, stale)
}

// startGet begins the span of a call that Redis did not answer, or not wholly.
func (c *Cache[K, V]) startGet(ctx context.Context, l *loadGroup, rest []*attempt[K, V]) context.Context {
	name := "cache.get"
	if len(rest) > 1 || rest[0].load != &rest[0].alone {
		name = "cache.get_many"
	}
	ctx, span := c.client.telemetry.Start(ctx, name)
	if span.Context().IsValid() {
		span.Text(telemetry.CacheName, c.name)
		span.Int(telemetry.Keys, int64(len(rest)))
		traced := span // allocated only here
		l.span.Store(&traced)
	}
	return ctx
}

// endSpan ends the span of a call for one key with what came of it.
func (c *Cache[K, V]) endSpan(f *flight[K, V]) {
	span := f.load.traced()
	if !f.completed.Load() {
		span.End("canceled") // its caller has left
		return
	}
	a := &f.answer
	span.Text(telemetry.Tier, a.tier.String())
	span.Text(telemetry.Why, string(a.why))
	span.Bool(telemetry.Stale, a.stale)
	span.End(kindOf(a.err))
}

// startLoad begins the span of a load.
func (c *Cache[K, V]) startLoad(l *loadGroup, why Why, keys int) (ctx context.Context, span telemetry.Span) {
	if l.asked != nil {
		ctx, span = c.client.telemetry.StartBehind(l.ctx, *l.asked, "cache.refresh")
	} else {
		ctx, span = c.client.telemetry.Start(l.ctx, "cache.load")
	}
	span.Text(telemetry.CacheName, c.name)
	span.Int(telemetry.Keys, int64(keys))
	span.Text(telemetry.Why, string(why))
	return ctx, span
}

// recordLoad records a call of the loader, without the wait for a slot.
func (c *Cache[K, V]) recordLoad(ctx context.Context, took time.Duration, err error) {
	if kind := kindOf(err); kind != "" {
		c.times.load.Record(ctx, took.Seconds(), telemetry.CacheName, c.name, telemetry.ErrorType, kind)
		return
	}
	c.times.load.Record(ctx, took.Seconds(), telemetry.CacheName, c.name)
}

// errorKinds names our own errors in telemetry.
var errorKinds = []telemetry.Known{
	{Err: ErrClosed, Kind: "closed"}, {Err: ErrOverloaded, Kind: "overloaded"}, {Err: ErrUnavailable, Kind: "unavailable"}, {Err: ErrCodec, Kind: "codec"},
	{Err: ErrBadKey, Kind: "bad_key"}, {Err: ErrNested, Kind: "nested"},
}

// kindOf names the kind of an error. "Not found" is an answer.
func kindOf(err error) string {
	if err == nil || absent(err) || possiblyAbsent(err) {
		return ""
	}
	var panicked *PanicError
	if errors.As(err, &panicked) {
		return "panic"
	}
	return telemetry.KindOf(err, errorKinds)
}
