package cache

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// A loaded value is stored in Redis under its lease, and then locally.

// loadedEntry is a loaded value, or the absence of one, on its way into the tiers.
type loadedEntry[K comparable, V any] struct {
	store.FrameWrite
	flight *flight[K, V]
	entry  *local.Entry[K, V]
	cost   int64 // of entry
}

// storeLocalOnly keeps what Redis did not take, or was not given, in this process alone and for a
// short time. That spares the source, and needs no lease: each invalidation that this process
// learns of voids it as it does any local entry.
func (c *Cache[K, V]) storeLocalOnly(f *loadedEntry[K, V]) {
	now := c.client.clock.Now()
	f.flight.withoutRedis = true
	c.storeLocal(f.flight, f.entry, now, min(f.TTL, c.client.config.DegradedTTL), staleEnd(now, &f.FrameWrite), f.cost)
}

// encodeResult returns the entry to store for a loaded answer, or nil. Storing requires a lease,
// unless Redis is unavailable and the entry stays local. It updates the answer with the decoded
// value and its tags, or with a stale value if the load failed.
func (c *Cache[K, V]) encodeResult(a *attempt[K, V], ans *answer[V], tagsBefore validity.TagStamp) *loadedEntry[K, V] {
	if absent(ans.err) {
		ans.err = ErrNotFound
	}
	granted := a.reading.State == store.StateGranted
	if granted && c.superseded(a.flight) {
		// Superseded: kept nowhere. Redis would refuse it too, unless the delete was lost.
		c.redis.FillsRefused.Add(1)
		granted = false
	}
	granted = !c.distrustRefresh(a, ans) && (granted || a.withoutRedis())
	var enc encoded[V]
	var ttl time.Duration
	kind := store.KindValue
	switch {
	case ans.err == ErrNotFound:
		c.stats.loadedKeys.Add(1)
		kind, ttl = store.KindNegative, c.policy.NegativeTTL
		if ttl == Off && (c.policy.StaleTTL != Off || a.why == whyRefresh) {
			ttl = minTTL // it takes the place of what could be served stale
		}
		granted = granted && ttl != Off
	case possiblyAbsent(ans.err):
		c.stats.loadedKeys.Add(1)
		granted = false
	case ans.err != nil:
		c.stats.loadErrors.Add(1)
		if !a.abandoned {
			if stale, ok := c.serveStale(a, whyFailed(ans.err)); ok {
				*ans = stale
				return nil
			}
		}
		var zero V
		ans.value = zero
		return nil
	default:
		c.stats.loadedKeys.Add(1)
		var err error
		if enc, err = c.encode(ans.value); err != nil {
			c.notEncoded(ans, err)
			granted = false
			break
		}
		ans.value = enc.value
		if !c.tooLarge(&enc) && granted {
			ttl = c.keepFor(a.key, enc.value)
		}
		granted = ttl != 0
	}
	var verdict validity.Verdict // callers that joined need the tags even if nothing is stored
	if ans.tags, verdict = c.checkTags(a.key, ans.value, tagsBefore); verdict != validity.Valid || !granted {
		return nil
	}
	f := &loadedEntry[K, V]{
		flight: a.flight,
		entry:  &local.Entry[K, V]{Value: enc.value, Negative: kind == store.KindNegative, Loaded: ans.loaded, Tags: ans.tags},

		FrameWrite: c.frameWrite(kind, &enc, ttl, &a.reading, a.Epoch, c.stored(a)),
	}
	if a.expires != 0 {
		if a.expires <= c.client.clock.Now() {
			return nil
		}
		f.Expires, f.Stale = a.expires, 0
	}
	f.Frame.Beside, f.Frame.Tags = a.beside, tagsBefore.Number
	f.Frame.Fill = cmp.Or(a.need.origin, c.inheritedOrigin(a, ans.loaded), f.Frame.Fill, rand.Uint64()) // without Redis, there is no lease
	f.entry.Origin, f.cost = f.Frame.Origin(), c.cost(a.flight, f.entry, &f.Frame)
	if a.staleReading != nil {
		f.Replaces = c.invalidVersion(a.key, &a.staleReading.Frame, &a.Snapshot)
	}
	return f
}

// inheritedOrigin returns the origin of the entry that a load replaces, if that was not invalidated. Index
// entries then stay valid across refreshes. Redis cannot tell whether a tag was invalidated.
func (c *Cache[K, V]) inheritedOrigin(a *attempt[K, V], began int64) uint64 {
	if c.hooks.Tags != nil {
		return 0
	}
	if c.client.Local() {
		if last := c.local.Last(a.hash); last != nil && c.local.Current(last) && last.End() > began {
			return last.Origin
		}
	}
	return a.reading.Origin
}

// frameWrite makes what goes into Redis of a value, or of "not found", under the lease of a lookup. Without a
// lease it goes into the local tier alone, and is not compressed.
func (c *Cache[K, V]) frameWrite(kind byte, enc *encoded[V], ttl time.Duration, lease *store.Lookup, epoch uint64, key string) store.FrameWrite {
	if lease.State == store.StateGranted && !c.client.Local() {
		enc.payload, enc.flags = c.compressor.Compress(enc.payload, enc.flags)
	}
	f := store.FrameWrite{TTL: c.policy.jittered(ttl), Frame: store.Frame{
		Kind: kind, Flags: enc.flags, LoadedAt: lease.At, Fill: lease.Lease.FillID(), Epoch: epoch, Lease: lease.Lease, Key: key, Payload: string(enc.payload),
	}}
	if kind == store.KindValue {
		f.Stale, f.Frame.Version = c.staleFor(ttl), c.version(enc.value)
	}
	return f
}

// notEncoded records that the codec failed: the value is served and not kept, unless the codec
// panicked.
func (c *Cache[K, V]) notEncoded(ans *answer[V], err error) {
	var panicked *PanicError
	if errors.As(err, &panicked) {
		var zero V
		ans.value, ans.err = zero, err
		return
	}
	c.warnCodec("failed to encode a value; it is returned without being cached", err)
}

// fill writes to Redis under the leases, then to the local tier what Redis took, and lets the
// flights go. ctx must not end.
func (c *Cache[K, V]) fill(ctx context.Context, fills []*loadedEntry[K, V]) {
	if len(fills) == 0 {
		return
	}
	all := make([]*store.FrameWrite, len(fills))
	for i, f := range fills {
		all[i] = &f.FrameWrite
	}
	now := c.client.clock.Now() // before Redis counts the TTL
	var left []store.HeldLease  // of fills that were lost: they would block their keys until they end
	c.redis.Fill(ctx, all, store.PublishIfAwaited, func(from, to int) {
		for _, f := range fills[from:to] {
			switch f.Err {
			case nil:
				c.storeLocal(f.flight, f.entry, now, f.TTL, staleEnd(now, &f.FrameWrite), f.cost)
			case store.ErrLeaseVoid: // somebody wrote or invalidated it: this speaks against the value, and no lease stands
			case store.ErrOlder:
				left = append(left, f.Held())
			default:
				c.storeLocalOnly(f)
				left = append(left, f.Held())
			}
			c.flights.remove(f.flight)
		}
		now = c.client.clock.Now()
	})
	c.redis.AbandonLeases(ctx, left)
}
