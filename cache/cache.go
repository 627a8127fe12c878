package cache

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/invalidation"
)

// Cache is a typed two-tier cache in front of a loader. It is safe for concurrent use.
type Cache[K comparable, V any] struct {
	client *Client
	name   string
	policy Policy
	hooks  Hooks[K, V]
	loader Loader[K, V]

	keys        *keys.Encoder[K]
	codec       Codec[V]
	compressor  store.Compressor
	local       *local.Tier[K, V] // nil if it is off
	redis       *store.Tier
	misses      misses
	flights     *flights[K, V]
	flightPool  sync.Pool // of *flight[K, V]
	waiters     waiters
	pending     *pending.Queue
	validity    *validity.Scope
	churn       tagChurn
	sizes       *local.Sizes
	refreshes   *refreshes // nil if they are off
	stats       counters
	times       times
	loadTime    movingAverage // of successful loads
	abandoned   atomic.Bool   // the callers of the last load left before it ended
	hedges      bool          // Policy.LeaseWait has its default
	retryAfter  time.Duration // Policy.RetryAfter, limited by the LocalTTL that was configured
	isIndex     bool          // it holds the entries of an Index; set before use
	notFound    notFoundRules[K, V]
	codecHealth codecHealth[V]
	warned      atomic.Int64 // when a codec or hook failure was last logged
	warnedTx    atomic.Bool  // about a load that stalls inside InTx

	unsubscribe func() // from the bus; nil if there is none
	closed      atomic.Bool
	closing     sync.Once // of Close
	closeErr    error     // of Close, written in closing
	emptied     sync.Once // of close
}

// New creates a cache. The name is part of its Redis keys: it must be unique within the client, and
// all processes that share the cache must use the same name, types and policy. At most one Hooks
// may be passed. Use [Single] for a loader that reads one row.
//
// The loader may be nil, as in New[string, User](client, "user", nil, policy). Values then come
// from Set, Update and Fetch. On a miss, Get returns ErrNotCached and GetMany omits the key.
func New[K comparable, V any](client *Client, name string, loader Loader[K, V], policy Policy, hooks ...Hooks[K, V]) (*Cache[K, V], error) {
	name = strings.Clone(name)
	c, err := build(client, name, loader, policy, hooks...)
	if err != nil {
		return nil, wrap("%w", err)
	}
	if c.hooks.Tags != nil {
		client.tags.Use()
	}
	if err := client.register(name, c); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// build makes a cache that the client does not know yet.
func build[K comparable, V any](client *Client, name string, loader Loader[K, V], policy Policy, hooks ...Hooks[K, V]) (*Cache[K, V], error) {
	switch {
	case client == nil:
		return nil, option.Refuse("the client", "nil", "must be a client returned by cache.Open or cache.OpenLocal")
	case name == "":
		return nil, option.Refuse("the name", `""`, "each cache needs a unique name")
	case len(name) > maxNameBytes:
		return nil, option.Refuse("the name", fmt.Sprintf("%d bytes long", len(name)), fmt.Sprintf("must be at most %d bytes", maxNameBytes))
	case len(hooks) > 1:
		return nil, option.Refuse("hooks", fmt.Sprintf("%d values", len(hooks)), "pass at most one Hooks")
	}
	hedges := policy.LeaseWait == 0
	policy, err := policy.withDefaults()
	if err != nil {
		return nil, err
	}
	retryAfter := min(policy.RetryAfter, max(0, policy.LocalTTL))
	if client.Local() {
		policy.LocalTTL = policy.TTL // the local tier stands in for Redis too
	}
	c := &Cache[K, V]{hedges: hedges, retryAfter: retryAfter, client: client, name: name, policy: policy, loader: loader, flights: new(flights[K, V]), sizes: local.NewSizes[K, V]()}
	if len(hooks) == 1 {
		c.hooks = hooks[0]
	}
	if c.keys, err = keys.New(client.config.Namespace, name, c.hooks.Key); err != nil {
		return nil, err
	}
	if c.codec = c.hooks.Codec; c.codec == nil {
		c.codec = codec.Default[V]()
		c.codecHealth.unsupported = codec.UnsupportedByJSON(reflect.TypeFor[V]())
	}
	for _, path := range c.hooks.Transient {
		if path == "" {
			return nil, option.Refuse("a path in Hooks.Transient", `""`, `must be a path as it is logged, such as ".Spec.Limit"`)
		}
		c.codecHealth.losses.Ignored = append(c.codecHealth.losses.Ignored, strings.Clone(path))
	}
	shape := store.ShapeNameOf(reflect.TypeFor[V]())
	if named, ok := c.codec.(*codec.Named[V]); ok {
		if named.Err != nil {
			return nil, named.Err
		}
		shape += "/" + named.Name
	}
	c.notFound.hook, c.notFound.log = c.hooks.NotFound, client.log.With("cache", name)
	c.compressor = store.NewCompressor(policy.CompressAbove, policy.MaxValueBytes)
	var tags *validity.Tags
	if c.hooks.Tags != nil {
		tags = client.tags
	}
	c.validity = validity.NewScope(client.link, client.generations, tags, max(0, policy.LocalTTL)/10)
	mayBeStored := max(policy.TTL, policy.NegativeTTL) + max(0, policy.StaleTTL) + policy.LoadTimeout + client.config.WriteBudget
	c.pending = pending.New(client.delivery, validity.KeyTarget{Scope: c.validity, EvictKey: c.evictEncoded}, name, mayBeStored)
	c.pending.OnlyCopy = loader == nil
	if policy.RefreshAfter != Off {
		c.refreshes = &refreshes{after: policy.RefreshAfter, pause: policy.RetryAfter}
	}
	c.redis = store.New(client.link, &c.validity.Epochs, store.Settings{
		Name: name, Layout: c.keys.Layout, ShapeName: shape, Schema: policy.Schema, Tagged: c.hooks.Tags != nil, OnlyCopies: loader == nil,
		LeaseTTL: policy.LeaseTTL, RefreshAfter: policy.RefreshAfter, ReplicaLag: policy.ReplicaLag,
		WakesByLeases: policy.LeaseWait != Off && client.bus != nil,
	})
	c.validity.Epochs.Redis = c.redis
	c.times = newTimes(client.telemetry)
	if policy.LocalTTL != Off {
		entries := policy.LocalEntries
		if c.hooks.Cost == nil { // tables for more entries than can fit would waste memory
			entries = min(entries, max(1, policy.LocalBytes/local.MinEntryBytes))
		}
		c.local = local.New[K, V](entries, policy.LocalBytes, client.clock, c.validity.Stamps)
		if client.Local() {
			c.local.HoldOnlyCopies()
		}
	}
	return c, nil
}

const maxNameBytes = 200

// MaxKeyBytes is the maximum length of an encoded key.
const MaxKeyBytes = keys.MaxBytes

// listener handles the bus messages for this cache. Gaps are handled by the client.
func (c *Cache[K, V]) listener() invalidation.Handler {
	return invalidation.Handler{
		Inline: true, // what this process has heard holds for each Get that begins after it
		Keys: func(encoded []string) {
			for _, key := range encoded {
				c.evictEncoded(key)
				c.waiters.wake(key)
			}
			c.stats.received.Add(uint64(len(encoded)))
		},
		Wake: func(encoded []string) {
			for _, key := range encoded {
				c.waiters.wake(key)
			}
		},
		All: c.validity.Epochs.Invalidate,
	}
}

func (c *Cache[K, V]) queue() *pending.Queue    { return c.pending }
func (c *Cache[K, V]) epochs() *validity.Epochs { return &c.validity.Epochs }

// close ends the local tier.
func (c *Cache[K, V]) close() {
	if c.local != nil {
		c.emptied.Do(c.local.Close)
	}
}

// subscribed takes what ends the cache's subscription to the bus.
func (c *Cache[K, V]) subscribed(stop func()) { c.unsubscribe = stop }

// Name returns the cache's name.
func (c *Cache[K, V]) Name() string { return c.name }

// Client returns the client that the cache belongs to.
func (c *Cache[K, V]) Client() *Client { return c.client }

// Policy returns the policy with its defaults filled in.
func (c *Cache[K, V]) Policy() Policy { return c.policy }

// Get returns the value for a key from the local tier, Redis or the loader.
//
// It returns ErrNotFound if the row does not exist, ctx's error if ctx is done first, and otherwise
// the loader's error. A Redis failure is not an error unless Policy.Fallback makes it ErrUnavailable.
// Get can also return ErrOverloaded, ErrBadKey, ErrClosed and *PanicError.
func (c *Cache[K, V]) Get(ctx context.Context, key K) (V, error) {
	if e := c.fromLocal(ctx, key, nil); e != nil {
		if c.hooks.Clone == nil && !e.Negative {
			return e.Value, nil // avoids the copy that deliver makes
		}
		return c.deliver(ctx, e.Value, absence(e.Negative))
	}
	a := c.get(ctx, "get", key, c.loader)
	return c.deliver(ctx, a.value, a.err)
}

// GetResult is like Get but also reports the source and age of the value, even with ErrNotFound.
func (c *Cache[K, V]) GetResult(ctx context.Context, key K) (Result[V], error) {
	var a answer[V]
	if e := c.fromLocal(ctx, key, nil); e != nil {
		a = localAnswer(e)
	} else {
		a = c.get(ctx, "get", key, c.loader)
	}
	r := Result[V]{Tier: a.tier, Why: a.why, Stale: a.stale}
	if a.loaded != 0 {
		r.Age = time.Duration(max(0, c.client.clock.Now()-a.loaded))
	}
	var err error
	r.Value, err = c.deliver(ctx, a.value, a.err)
	return r, err
}

// Fetch is Get with a loader for this call, which helps when migrating existing code. The result is
// cached for all callers, so load must read the same row as the cache's loader.
//
// Refresh-ahead uses the cache's loader. If there is none, the one Fetch that finds a refresh due
// runs load and waits for it, for at most SoftTimeout, before it returns the cached value.
//
// The load is shared with other callers and may continue after Fetch has returned. It must not
// capture memory that the framework reuses: with Fiber, pass request strings through strings.Clone
// first.
func (c *Cache[K, V]) Fetch(ctx context.Context, key K, load func(context.Context) (V, error)) (V, error) {
	if load == nil {
		var zero V
		return zero, opError("fetch", c.name, key, option.Refuse("the loader", "nil", "must be a function that loads the row"))
	}
	if e := c.fromLocal(ctx, key, load); e != nil {
		return c.deliver(ctx, e.Value, absence(e.Negative))
	}
	a := c.get(ctx, "fetch", key, fetchLoader[K](load))
	return c.deliver(ctx, a.value, a.err)
}

// GetMany returns the values for keys. Missing rows are omitted from the map, and duplicate keys are
// ignored.
//
// If some keys fail, the error wraps a *KeyErrors[K] and the map contains the rest. GetMany uses one
// Redis round trip per 500 keys and one loader call per 5,000.
func (c *Cache[K, V]) GetMany(ctx context.Context, keys []K) (map[K]V, error) {
	values := make(map[K]V, len(keys))
	failed := map[K]error{}
	if len(keys) > maxBatch {
		keys = distinct(keys)
	}
	var before *loadGroup
	for part := range slices.Chunk(keys, maxBatch) {
		if bypasses(ctx) {
			c.getManyBypassed(ctx, part, values, failed)
			continue
		}
		before = c.getPart(ctx, part, before, values, failed)
	}
	return values, c.batchError("get many", failed)
}

// usable reports whether a call that needs more than the local tier may go on.
func (c *Cache[K, V]) usable(ctx context.Context) error {
	if c.ended() {
		return ErrClosed
	}
	return ctx.Err()
}

// deliver prepares a result for the caller with ctx.
func (c *Cache[K, V]) deliver(ctx context.Context, v V, err error) (V, error) {
	switch {
	case err == ErrNotFound:
		setNestedNotFound(ctx, true)
	case err == nil && c.hooks.Clone != nil:
		return c.hooks.Clone(v), nil
	}
	return v, err
}

// Update is a write-through update. It calls write, which commits a value to the source and returns
// it, and then stores that value in both tiers. Results of loads that started earlier, in any process,
// are not cached.
//
// If write fails or panics, the key is invalidated because the source may have changed, and the error
// or panic reaches the caller. write runs with ctx on the calling goroutine. It does not run if ctx is
// done, the key is invalid or the client is closed.
//
// ErrUnconfirmed, ErrUnpublished and ErrCodec are returned along with the value. They mean that the
// write committed but the cache may lag; see [Cache.Invalidate].
//
// If Update loses its lease, to a concurrent write or a Redis failure, it invalidates the key instead and returns
// nil. Use Set for a value that exists only in the cache.
//
// Under [Bypass], Update invalidates the key instead of storing the value.
func (c *Cache[K, V]) Update(ctx context.Context, key K, write func(context.Context) (V, error)) (V, error) {
	var zero V
	if write == nil {
		return zero, opError("update", c.name, key, option.Refuse("write", "nil", "must be a function that commits and returns the value"))
	}
	v, err := c.write(ctx, key, write)
	if err == nil || errors.Is(err, ErrUnpublished) {
		v, _ = c.deliver(ctx, v, nil) // the local tier may hold it
	}
	if err != nil {
		return v, opError("update", c.name, key, err)
	}
	return v, nil
}

// Set stores a value in both tiers, for example to warm the cache. After a database write, use
// Invalidate or Update instead, because Set cannot tell whether its value is still current.
//
// ErrNotKept and ErrCodec mean that the value was not stored; the previous entry is removed unless it
// has a higher version. After ErrUnconfirmed, Redis may hold either value until the removal is confirmed,
// and this process serves neither. In a cache without a loader, a Set that failed never replaces or removes
// the value of a later one. After ErrUnpublished, the value is stored but other processes were not
// notified.
//
// Under [Bypass], Set invalidates the key instead of storing the value.
func (c *Cache[K, V]) Set(ctx context.Context, key K, value V) error {
	if err := c.set(ctx, map[K]V{key: value})[key]; err != nil {
		return opError("set", c.name, key, err)
	}
	return nil
}

// SetMany is a pipelined Set. If some keys fail, the error wraps a *KeyErrors[K] and the rest are
// stored.
func (c *Cache[K, V]) SetMany(ctx context.Context, values map[K]V) error {
	return c.batchError("set many", c.set(ctx, values))
}
