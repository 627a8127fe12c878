package cache

import (
	"context"
	"fmt"
	"runtime/pprof"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/guard"
)

// load calls the loader once for all keys and completes their flights. It then stores the results
// for which this process holds a lease, without making the callers wait.
func (c *Cache[K, V]) load(l *loadGroup, attempts []*attempt[K, V], loader Loader[K, V]) {
	if err := l.ctx.Err(); err != nil { // nobody waits any more
		c.failAll(flightsOf(attempts), err)
		c.redis.AbandonLeases(l.ctx, c.granted(attempts))
		return
	}
	if attempts = c.mayLoad(c.refuseNested(l, attempts)); len(attempts) == 0 {
		return
	}
	keys := make([]K, len(attempts))
	for i, a := range attempts {
		keys[i] = a.key
	}
	unused := c.granted(attempts)
	defer func() { c.redis.AbandonLeases(l.ctx, unused) }() // also if a hook panics
	began, tagsBefore := c.client.clock.Now(), c.validity.TagStamp()
	renewal := c.redis.KeepRenewed(l.ctx, unused)
	defer renewal.Stop()
	nested := markLoading(attempts, began)
	defer c.serveStaleAfterSoftTimeout(l, attempts)()
	ctx, span := c.startLoad(l, attempts[0].why, len(keys))
	scope := &loadScope{mode: nested, recent: attempts[0].need.direct || c.capByMarkers(ctx, attempts)}
	out := c.callLoader(ctx, l, scope, keys, loader)
	// Tags are known only now. A loader that chose the replica gets a second call.
	if c.capByTags(ctx, attempts, &out, began) && !scope.recent && scope.askedRecent.Load() {
		out = c.callLoader(ctx, l, &loadScope{mode: nested, recent: true}, keys, loader)
	}
	span.End(kindOf(out.err))

	var fills []*loadedEntry[K, V]
	var refused []store.HeldLease
	answers, overtaken := make([]answer[V], len(attempts)), false
	now, bus := c.client.clock.Now(), c.client.link.BusState()
	l.fills.Add(1) // before any caller has its answer
	defer l.fills.Done()
	var filled chan struct{}
	if bus != store.BusLive || c.isIndex {
		filled = make(chan struct{})
		defer close(filled)
	}
	abandoned := c.abandonedEarly(l, began, out.err)
	for i, a := range attempts {
		a.abandoned = abandoned
		ans := &answers[i]
		*ans = answer[V]{tier: TierLoader, why: a.why, loaded: began, tagSequence: tagsBefore.Sequence, filled: filled}
		ans.value, ans.err = out.of(a.key)
		f := c.encodeResult(a, ans, tagsBefore)
		if f != nil && f.entry.Negative && out.foreign > 0 {
			f = nil // the row may exist
		}
		if f != nil {
			ans.origin = f.entry.Origin
		}
		if f == nil && ans.tags != nil && !ans.tags.Valid() {
			c.churn.record(a.hash, now+max(int64(time.Second), now-began))
			overtaken = true
		}
		overtaken = overtaken || f == nil && a.expires != 0
		switch {
		case f == nil:
			refused = c.discard(a, ans.describesRow() && !ans.stale && !a.need.direct, refused)
		case a.withoutRedis():
			c.storeLocalOnly(f)
		default:
			fills = append(fills, f)
		}
		if !ans.stale {
			ttl := c.policy.TTL
			if f != nil {
				ttl = f.TTL
			}
			ans.end = now + int64(c.localTTL(ttl, bus, a.withoutRedis()))
			if a.expires != 0 && ans.describesRow() {
				ans.end, ans.expires = min(ans.end, a.expires), a.expires
			}
		}
	}
	if overtaken { // callers will read again immediately, and need the leases
		refused = c.redis.Release(l.values, refused)
	}
	filling := fills
	for i, a := range attempts {
		if len(filling) > 0 && filling[0].flight == a.flight { // joinable until it is stored
			filling = filling[1:]
		} else {
			c.flights.remove(a.flight)
		}
		c.complete(a.flight, answers[i], false)
	}
	unused = refused
	c.fill(l.values, fills)
}

// discard handles a result that is not stored, and appends the attempt's lease to release. If the
// result describes the row, older entries are removed, because they must not be served stale.
func (c *Cache[K, V]) discard(a *attempt[K, V], describesRow bool, release []store.HeldLease) []store.HeldLease {
	if describesRow && c.local != nil && !c.superseded(a.flight) { // otherwise the entry may be newer
		c.local.Drop(a.hash)
	}
	if a.reading.State != store.StateGranted {
		return release
	}
	held := a.reading.Held(c.stored(a))
	if held.Clear = describesRow; held.Clear {
		held.Cleared = func() {
			if !c.superseded(a.flight) { // a concurrent read may have fetched the old entry
				c.evict(a.hash)
			}
		}
	}
	return append(release, held)
}

// withoutRedis reports whether the loader answers in the place of a Redis that does not, or must not
// be asked.
func (a *attempt[K, V]) withoutRedis() bool { return a.why == WhyRedis || a.why == WhyBypassed }

// mayLoad returns the flights that the loader may answer, in the same slice. The others have failed.
func (c *Cache[K, V]) mayLoad(attempts []*attempt[K, V]) (allowed []*attempt[K, V]) {
	allowed = attempts[:0]
	var refused []*flight[K, V]
	for _, a := range attempts {
		if c.policy.Fallback != FallbackLoader && (a.why == WhyRedis || a.why == WhyBypassed && c.client.read.OpenBreakers() > 0) {
			if stale, ok := c.serveStale(a, WhyRedis); ok {
				c.flights.remove(a.flight)
				c.complete(a.flight, stale, false)
				continue
			}
			if c.policy.Fallback == FallbackError {
				refused = append(refused, a.flight)
				continue
			}
		}
		if a.withoutRedis() {
			c.stats.degraded.Add(1)
		}
		allowed = append(allowed, a)
	}
	if len(refused) > 0 {
		c.stats.unavailable.Add(uint64(len(refused)))
		c.failAll(refused, ErrUnavailable)
	}
	return allowed
}

// granted returns the leases that some flights hold.
func (c *Cache[K, V]) granted(attempts []*attempt[K, V]) (held []store.HeldLease) {
	for _, a := range attempts {
		if a.reading.State == store.StateGranted {
			held = append(held, a.reading.Held(c.stored(a)))
		}
	}
	return held
}

// loaded is what a loader answered.
type loaded[K comparable, V any] struct {
	values  map[K]V
	failed  map[K]error // of single keys
	err     error       // of all keys
	foreign int         // rows, and errors of single keys, that nobody asked for
}

// of returns the answer for one key.
func (l *loaded[K, V]) of(key K) (v V, err error) {
	if l.err != nil {
		return v, l.err
	}
	if err := l.failed[key]; err != nil {
		return v, err
	}
	v, found := l.values[key]
	if !found {
		return v, ErrNotFound
	}
	return v, nil
}

// callLoader acquires a slot and runs the loader in another goroutine, so that a loader that
// ignores its context cannot hold the callers beyond LoadTimeout.
func (c *Cache[K, V]) callLoader(ctx context.Context, l *loadGroup, scope *loadScope, keys []K, loader Loader[K, V]) loaded[K, V] {
	if err := ctx.Err(); err != nil {
		return loaded[K, V]{err: err} // nobody waits any more
	}
	ctx, cancel := context.WithTimeout(ctx, c.policy.LoadTimeout)
	defer cancel()
	leave := l.takeSlot()
	if leave == nil && !l.outer.holdsSlot(c.client.limiter) {
		placed, err := c.client.limiter.Acquire(ctx, &l.priority)
		if err != nil {
			return loaded[K, V]{err: err}
		}
		if placed {
			leave = c.client.limiter.Release
		}
	}
	scope.Context, scope.cache, scope.keys, scope.limiter, scope.outer = l.values.Retain(ctx, l.caller), c, keys, c.client.limiter, l.outer
	scope.group, scope.inTx = l, l.inTx
	done := make(chan loaded[K, V], 1)
	started := !c.client.closed.Load() && c.client.loaders.Go(func() { // when the client closes, all slots come free
		if leave != nil {
			defer leave()
		}
		pprof.SetGoroutineLabels(ctx) // the caller's labels
		if l.asked == nil {           // not a refresh
			c.stats.missed.Add(uint64(len(keys)))
		}
		c.runLoader(ctx, scope, keys, loader, func(out loaded[K, V]) { done <- out })
	})
	if !started {
		if leave != nil {
			leave()
		}
		return loaded[K, V]{err: ErrClosed}
	}
	select {
	case out := <-done:
		if out.foreign > 0 && c.stats.foreignRows.Add(uint64(out.foreign)) == uint64(out.foreign) {
			c.client.log.Warn("nearside: the loader returned keys that were not requested, so callers get ErrNotFound; return rows under the requested keys", "cache", c.name)
		}
		return out
	case <-ctx.Done():
		return loaded[K, V]{err: &loadTimeout{c.policy.LoadTimeout, ctx.Err()}}
	case <-c.client.closing:
		return loaded[K, V]{err: ErrClosed}
	}
}

// runLoader calls the loader in the current goroutine and passes the result to done, even if the
// loader panics or calls runtime.Goexit. ctx is for telemetry.
func (c *Cache[K, V]) runLoader(ctx context.Context, scope *loadScope, keys []K, loader Loader[K, V], done func(loaded[K, V])) {
	defer scope.ended.Store(true)
	mode.Loaders.Add(1)
	defer mode.Loaders.Add(-1)
	c.stats.loaderCalls.Add(1)
	c.stats.loads.Add(uint64(len(keys)))
	if scope.inTx && !c.warnedTx.Load() {
		defer c.warnIfStalled().Stop()
	}
	var out loaded[K, V]
	began := time.Now()
	guard.Run(func() error { out = c.notFound.load(scope, keys, loader); return nil }, func(panicked error) {
		if panicked != nil {
			out.err = panicked
		}
		out.foreign = foreign(keys, out.values) + foreign(keys, out.failed)
		if out.err == nil && scope.limiter != nil {
			c.loadTime.observe(time.Since(began))
		}
		c.recordLoad(ctx, time.Since(began), out.err)
		done(out)
	})
}

// loadTimeout is the error of a load that took all of Policy.LoadTimeout, or that nobody waits for.
type loadTimeout struct {
	after time.Duration
	cause error
}

func (e *loadTimeout) Error() string {
	return fmt.Sprintf("the loader timed out after %v, including the wait for a slot: %v", e.after, e.cause)
}

func (e *loadTimeout) Unwrap() error { return e.cause }

// splitKeyErrors takes apart what a loader returned: a *KeyErrors beside values speaks of single
// keys, any other error, one that wraps a *KeyErrors too, of all.
func splitKeyErrors[K comparable, V any](values map[K]V, err error) (map[K]V, map[K]error, error) {
	if err == nil {
		return values, nil, nil
	}
	switch byKey, ok := err.(*KeyErrors[K]); {
	case ok && byKey == nil: // a nil pointer that was returned as an error: no key failed
		return values, nil, nil
	case ok && values != nil:
		return values, byKey.ByKey, nil
	}
	return nil, nil, err
}

// foreign counts what nobody asked for.
func foreign[K comparable, X any](keys []K, values map[K]X) int {
	n := len(values)
	for _, key := range keys {
		if _, ok := values[key]; ok {
			n--
		}
	}
	return max(0, n)
}
