package cache

import (
	"cmp"
	"context"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

// probe reads keys without taking leases or sharing reads, for consistent reads and reads without a
// loader. The flights must be unregistered. It completes those that have an answer, which without a
// loader is all of them, and sets the freshness of the others.
func (c *Cache[K, V]) probe(ctx context.Context, flights []*flight[K, V], consistent bool, loader Loader[K, V]) {
	if err := c.usable(ctx); err != nil || !c.client.work.Enter() {
		c.failAll(flights, cmp.Or(err, ErrClosed))
		return
	}
	defer c.client.work.Leave()
	since := c.client.clock.Now()
	var ask []*flight[K, V]
	for _, f := range flights {
		if !consistent && c.completeFromProcess(f) || c.client.Local() {
			continue
		}
		f.need = freshness{since: since, unverified: true}
		if loader != nil {
			f.load = &f.alone // allows refresh-ahead
		}
		// A replayed delete spares later writes, so Redis can be asked whether it has one.
		if pending, cutoff := c.pending.Newest(f.physical); pending == 0 || cutoff.Exact() {
			f.cutoff, ask = cutoff, append(ask, f)
		}
	}
	if len(ask) > 0 {
		due, untimed := c.probeRedis(ctx, ask, consistent)
		if len(untimed) > 0 && loader == nil { // with a loader, the lease script checks the expiry
			c.probeRedis(ctx, untimed, consistent)
		}
		c.refresh(ctx, due, loader)
	}
	for _, f := range flights {
		switch {
		case loader != nil || f.completed.Load():
		case ctx.Err() != nil:
			c.fail(f, ctx.Err())
		case f.need.unverified && c.policy.Fallback == FallbackError:
			c.fail(f, ErrUnavailable)
		default:
			c.stats.misses.Add(1)
			c.fail(f, ErrNotCached)
		}
	}
}

// completeFromProcess completes a flight with a value that was being stored when the local tier missed.
func (c *Cache[K, V]) completeFromProcess(f *flight[K, V]) bool {
	a, ok := c.flights.answered(f, c.client.clock)
	ok = ok && !c.tooOld(f, &a, c.arrive())
	if !ok && c.client.Local() {
		if e := c.local.GetAfterWrites(f.hash, f.key); e != nil && e.StaleReason == 0 && f.need.acceptsOrigin(e.Origin) {
			a, ok = localAnswer(e), true
		}
	}
	if ok {
		c.complete(f, a, false)
	}
	return ok
}

// probeRedis returns the keys that are due for a refresh, and the flights whose values may be fresh but could not be
// checked, because a failover made the server's time unknown during the read.
func (c *Cache[K, V]) probeRedis(ctx context.Context, ask []*flight[K, V], consistent bool) (due []K, untimed []*flight[K, V]) {
	if !c.client.clock.Reading().Known && transport.Unknown(c.client.readServerTime(ctx)) { // expiry is in server time
		return nil, nil
	}
	fetch := c.redis.Read
	if consistent {
		for _, f := range ask {
			f.Epoch = 0 // read it with the entries
		}
		if c.hooks.Tags != nil {
			fetch = c.fetchWithTags
		}
	}
	c.readWith(ctx, fetch, ask, func(i int, found *store.Lookup) {
		f := ask[i]
		if f.cutoff.Exact() && found.State == store.StateFound && !f.cutoff.Spares(&found.Frame) {
			*found = store.Lookup{}
		}
		if found.Stale && !found.ServerTime.Known {
			untimed = append(untimed, f)
		}
		if c.completeFromRead(f, found, true) && f.due {
			due = append(due, f.key)
		}
		if f.need.unverified = found.State == store.StateUnknown; found.State == store.StateLeased {
			f.need.lease = found.Frame.Lease
		}
	})
	return due, untimed
}

// fetchWithTags reads the latest tag invalidations before it passes on any entry. A single entry and
// its epoch share that round trip; a batch follows separately, because it may have to be split.
func (c *Cache[K, V]) fetchWithTags(ctx context.Context, keys []string, got func(int, *transport.Read)) (answered int) {
	var gets []*transport.Command
	if len(keys) == 2 && !c.client.read.Large(ctx, keys[1]) {
		gets = append(gets, transport.NewCommand(ctx, "get", keys[0]), transport.NewCommand(ctx, "get", keys[1]))
	}
	if c.client.tags.CatchUp(ctx, gets...) != nil {
		return 0
	}
	if gets == nil {
		return c.redis.Read(ctx, keys, got)
	}
	for i, get := range gets {
		value, err := get.Text()
		got(i, &transport.Read{Value: value, Err: err})
	}
	return len(gets)
}
