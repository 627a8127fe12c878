package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/internal/option"
)

// Cache is a typed two-tier cache in front of a loader, and is created with [New]. It is safe for concurrent use.
//
// The loader and three fields of [Policy] decide the kind of a cache, and each kind supports some of the methods
// below. With "no", a call returns a *ConfigError and changes nothing. With "deletes", it invalidates the key instead of
// storing the value, and the forms of Set then return ErrNotKept. All other methods work in every kind.
//
//	                             loader  no loader  Authoritative  LocalOnly  TrackDependencies
//	Fetch FetchUntil FetchMany   yes     yes        no             yes        yes
//	Set SetUntil SetMany         yes     yes        yes            yes        deletes
//	Update                       yes     yes        no             yes        deletes
//	Add AddUntil AddMany         yes     yes        yes            no         no
//	Replace ReplaceUntil         no      yes        yes            no         no
//	Extend Take                  no      yes        yes            no         no
//
// LocalOnly and TrackDependencies apply with or without a loader. A cache with both has the limits of each.
type Cache[K comparable, V any] struct {
	impl cacheMethods[K, V]
	cacheHook
}

// New creates a cache. The name is part of its Redis keys: it must be unique within the client, and
// all processes that share the cache must use the same name, types and policy. At most one Hooks
// may be passed. Use [Single] for a loader that reads one row.
//
// The loader may be nil, as in New[string, User](client, "user", nil, policy). Values then come
// from Set, Update and Fetch. On a miss, Get returns ErrNotCached and GetMany omits the key.
func New[K comparable, V any](client *Client, name string, loader Loader[K, V], policy Policy, hooks ...Hooks[K, V]) (*Cache[K, V], error) {
	c, err := build(stateOf(client), name, loader, policy, hooks...)
	if err != nil {
		return nil, wrap("new %s: %w", option.Quote(name), err)
	}
	if err := c.core.client.register(c.core); err != nil {
		return nil, err
	}
	return &c.handle, nil
}

// MaxKeyBytes is the maximum length of an encoded key.
const MaxKeyBytes = 16384

// Name returns the cache's name.
func (c *Cache[K, V]) Name() string { return c.impl.Name() }

// Client returns the client that the cache belongs to.
func (c *Cache[K, V]) Client() *Client { return c.impl.Client() }

// Policy returns the policy with its defaults filled in, except that the default LeaseWait remains zero.
// A cache that is created with the result behaves the same.
func (c *Cache[K, V]) Policy() Policy { return c.impl.Policy() }

// Stats returns the counters of the cache.
func (c *Cache[K, V]) Stats() Stats { return c.impl.Stats() }

// Get returns the value for a key from the local tier, Redis or the loader.
//
// It returns ErrNotFound if the row does not exist, ctx's error if ctx is done first, and otherwise
// the loader's error. A Redis failure is not an error unless Policy.Fallback makes it ErrUnavailable.
// Get can also return ErrOverloaded, ErrBadKey, ErrClosed and *PanicError.
func (c *Cache[K, V]) Get(ctx context.Context, key K) (V, error) { return c.impl.Get(ctx, key) }

// GetResult is like Get but also reports the source and age of the value, even with ErrNotFound.
func (c *Cache[K, V]) GetResult(ctx context.Context, key K) (Result[V], error) {
	return c.impl.GetResult(ctx, key)
}

// GetCached returns a value from the local tier or Redis. It never starts a load or refresh, and
// never waits for one. It returns ErrNotCached if there is no fresh entry, if Redis is unavailable,
// and under [Bypass] or [InTx]. With Policy.Authoritative, it is the same as Get.
func (c *Cache[K, V]) GetCached(ctx context.Context, key K) (V, error) {
	return c.impl.GetCached(ctx, key)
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
	return c.impl.Fetch(ctx, key, load)
}

// FetchUntil is Fetch for a function that also returns when its value expires, such as a request for an
// access token. The deadline is exact, like that of [Hooks].ExpiresAt, and is capped at Policy.TTL.
// The zero time selects the default lifetime.
func (c *Cache[K, V]) FetchUntil(ctx context.Context, key K, load func(context.Context) (V, time.Time, error)) (V, error) {
	return c.impl.FetchUntil(ctx, key, load)
}

// GetMany returns the values for keys. Missing rows are omitted from the map, and duplicate keys are
// ignored.
//
// If some keys fail, the error wraps a *KeyErrors[K] and the map contains the rest.
//
// Each 500 keys that miss the local tier take one Redis round trip. If Redis lacks some of them too, they take
// three: the read, the leases and the fill, for which GetMany does not wait. The loader gets up to 5,000 keys per call.
func (c *Cache[K, V]) GetMany(ctx context.Context, keys []K) (map[K]V, error) {
	return c.impl.GetMany(ctx, keys)
}

// FetchMany is GetMany with a loader for this call, which gets the keys that are not cached. The
// conditions of [Cache.Fetch] apply.
func (c *Cache[K, V]) FetchMany(ctx context.Context, keys []K, load Loader[K, V]) (map[K]V, error) {
	return c.impl.FetchMany(ctx, keys, load)
}

// Update is a write-through update. It calls write, which commits a value to the source and returns
// it, and then stores that value in both tiers. Results of loads that started earlier, in any process,
// are not cached.
//
// If write fails or panics, the key is invalidated because the source may have changed, and the error
// or panic reaches the caller. write runs with ctx on the calling goroutine. It does not run if ctx is
// done, the key is invalid or the client is closed.
//
// An error can also mean that write has succeeded but the cache may lag, which [Committed] reports. Such an error
// is returned along with the value, and wraps ErrCodec or one of the errors of [Cache.Invalidate].
//
// If Update loses its lease, to a concurrent write or a Redis failure, it invalidates the key instead, which
// is not an error. Use Set for a value that exists only in the cache.
//
// Under [Bypass] and [InTx], Update invalidates the key instead of storing the value.
func (c *Cache[K, V]) Update(ctx context.Context, key K, write func(context.Context) (V, error)) (V, error) {
	return c.impl.Update(ctx, key, write)
}

// Set stores a value, such as a login session.
//
// Set cannot tell whether a row is still current, so in a cache with a loader its value lasts for at most
// [Config].DegradedTTL, and a context that has ended invalidates the key. Warm such a cache with GetMany or
// FetchMany, and use Invalidate or Update after a database write.
//
// An error can match several sentinels, so test for them in this order:
//
//   - ErrUnconfirmed: Redis may hold either value until the removal of the key is confirmed, and this process
//     serves neither.
//   - ErrNotKept or ErrCodec: the value was not stored. The previous entry is removed, unless its higher version
//     was the reason for the failure.
//   - ErrUnpublished: the value is stored, but other processes were not notified.
//
// In a cache without a loader, a Set that failed never replaces or removes the value of a later one.
//
// Under [Bypass] and [InTx], Set invalidates the key instead of storing the value.
//
// An authoritative cache differs in both respects. It stores the value immediately with any context, and a
// failed Set removes nothing: after ErrUnknown, the key has the previous value or the new one, and after
// ErrUnavailable the previous one.
func (c *Cache[K, V]) Set(ctx context.Context, key K, value V) error {
	return c.impl.Set(ctx, key, value)
}

// SetUntil is Set for a value that expires at a deadline. Jitter and the hooks for lifetimes do not
// apply, and the value is never served stale after the deadline. One that has passed removes the key.
// In a cache with a loader, the limit of Set applies too.
//
// A deadline that is zero or beyond Policy.TTL is a *ConfigError, and nothing changes.
func (c *Cache[K, V]) SetUntil(ctx context.Context, key K, value V, deadline time.Time) error {
	return c.impl.SetUntil(ctx, key, value, deadline)
}

// SetMany is a pipelined Set. If some keys fail, the error wraps a *KeyErrors[K] and the rest are
// stored. Keys that [Hooks].Normalize maps to the same one fail with ErrBadKey, and their entry is unchanged.
func (c *Cache[K, V]) SetMany(ctx context.Context, values map[K]V) error {
	return c.impl.SetMany(ctx, values)
}

// Invalidate removes keys from Redis and from the local tiers of all processes. Call it after the
// commit, even one that returned an error, because it may have been applied. Other processes are
// usually notified within milliseconds; the package documentation links to the exact guarantees.
//
// If some keys fail, the error wraps a *KeyErrors[K] and the other keys are invalidated.
//
//   - ErrUnconfirmed: Redis did not confirm the delete. It is retried in the background.
//   - ErrUnpublished: Redis deleted the key but could not notify other processes.
//   - ErrUnknown: Redis deleted the key, but Policy.WaitReplicas or WaitAOF was not met.
//   - ErrBadKey: the key cannot be encoded, so nothing is stored for it.
//   - ErrClosed: nothing was deleted.
//
// If ctx is canceled, the remaining keys count as unconfirmed and their deletion continues. After a
// commit, pass context.WithoutCancel(ctx), and do not fail the request because of an error from
// Invalidate, unless the cache is authoritative. A call waits for at most one WriteBudget per 500 keys,
// and not at all once another invalidation has failed while the circuit breaker is open.
func (c *Cache[K, V]) Invalidate(ctx context.Context, keys ...K) error {
	return c.impl.Invalidate(ctx, keys...)
}

// InvalidateAll invalidates every key of this cache in all processes, with one command regardless of
// the number of keys. Old entries stay in Redis until they are replaced or expire, and reloads are
// limited by Config.MaxLoads. It also invalidates each index with [IndexHooks].NegativeTTL that this
// process has opened on the cache, with one more command.
//
// Errors and cancellation behave as for Invalidate. After ErrUnconfirmed, this process bypasses Redis
// for the whole cache until a retry succeeds. If Redis is out of memory, no process can use it for
// this cache until it has room again, unless the cache is authoritative.
func (c *Cache[K, V]) InvalidateAll(ctx context.Context) error { return c.impl.InvalidateAll(ctx) }

// InvalidateText invalidates a key given in its encoded form; see [Untyped].
func (c *Cache[K, V]) InvalidateText(ctx context.Context, key string) error {
	return c.impl.InvalidateText(ctx, key)
}

// Look reports the state of an encoded key (see [Untyped]) in each tier without changing it.
func (c *Cache[K, V]) Look(ctx context.Context, key string) KeyState {
	return c.impl.Look(ctx, key)
}

// Close shuts down this cache and frees its memory and its name, for example when a tenant leaves.
// Later calls return ErrClosed, even in a transaction that began earlier. Its indexes must be closed separately.
//
// Its Redis entries remain until they expire. Earlier calls that finish after Close still apply to them, and so to a
// new cache of the same name. Without Redis, the two caches share nothing.
//
// Close retries unconfirmed deletes, which takes at most one second plus Config.WriteBudget. The error wraps
// ErrUnconfirmed if any are left. The client goes on retrying those, and [Client.Close] reports the ones that are lost.
// Meanwhile, a new cache of the same name does not return what they remove. Invalidations of tags belong to the client,
// so Close does not wait for them.
func (c *Cache[K, V]) Close() error { return c.impl.Close() }

// Add stores a value only if the key has none, and reports whether it did. Of concurrent calls in all
// instances, one stores its value. It never removes a value, even if it fails.
//
// After ErrUnknown the value may have been stored. With ErrUnpublished it was stored, and Add reports
// true. After any other error, including ErrUnavailable, nothing has changed.
//
// In a cache with a loader, Add offers a row that was read elsewhere, without notifying other instances.
// It stores nothing if a load would not, if "not found" is cached, if the key is being loaded or written,
// within Policy.ReplicaLag of an invalidation, or inside [InTx]. Like Set, it cannot tell whether the row has
// been changed and invalidated since it was read, so that lasts for at most [Config].DegradedTTL.
//
// Without a loader, Add, Replace, Extend and Take return a *ConfigError under [Bypass] and [InTx], because their results
// cannot wait for the commit. An authoritative cache applies them immediately.
func (c *Cache[K, V]) Add(ctx context.Context, key K, value V) (added bool, err error) {
	return c.impl.Add(ctx, key, value)
}

// AddUntil is Add with a deadline, as in [Cache.SetUntil]. If that has passed, it stores nothing and
// reports false.
func (c *Cache[K, V]) AddUntil(ctx context.Context, key K, value V, deadline time.Time) (added bool, err error) {
	return c.impl.AddUntil(ctx, key, value, deadline)
}

// AddMany is a pipelined Add, with which a list query can fill the cache of its rows. Rows that are in the
// local tier cost no Redis command. If some keys fail, the error wraps a *KeyErrors[K].
func (c *Cache[K, V]) AddMany(ctx context.Context, values map[K]V) error {
	return c.impl.AddMany(ctx, values)
}

// Replace stores a value only if the key has one, and reports whether it did. A value that was
// invalidated or taken therefore cannot come back. Concurrent calls leave one of their values.
//
// The value keeps the expiry of the previous one, unless [Hooks].ExpiresAt or TTLFor gives it another.
// The errors are those of [Cache.Add]. The cache must not have a loader.
func (c *Cache[K, V]) Replace(ctx context.Context, key K, value V) (replaced bool, err error) {
	return c.impl.Replace(ctx, key, value)
}

// ReplaceUntil is Replace with a new deadline, as in [Cache.SetUntil]. One that has passed removes the value.
// To change only the deadline, use [Cache.Extend].
func (c *Cache[K, V]) ReplaceUntil(ctx context.Context, key K, value V, deadline time.Time) (replaced bool, err error) {
	return c.impl.ReplaceUntil(ctx, key, value, deadline)
}

// Extend moves the expiry of a key's value to a deadline, and reports whether the key had a value. It never stores
// another value, so it cannot undo a concurrent Invalidate or Replace. Concurrent calls leave one of their deadlines.
//
// The deadline must be within [Policy].TTL. It may be earlier than the current one, and one that has passed removes the
// value. The errors are those of [Cache.Add]. The cache must not have a loader.
func (c *Cache[K, V]) Extend(ctx context.Context, key K, deadline time.Time) (extended bool, err error) {
	return c.impl.Extend(ctx, key, deadline)
}

// Take removes a key's value and returns it. Of concurrent calls in all instances, one gets the value and
// the others get ErrNotCached. The cache must not have a loader.
//
// After ErrUnknown the value may have been removed without being returned to anyone. ErrUnpublished is
// returned along with the value. After any other error, including ErrUnavailable, nothing has changed.
func (c *Cache[K, V]) Take(ctx context.Context, key K) (V, error) { return c.impl.Take(ctx, key) }

// Mismatches returns the latest mismatch that this process has found for each of up to 20 keys, newest first.
func (c *Cache[K, V]) Mismatches() []Mismatch { return c.impl.Mismatches() }

// Mode returns the current mode.
func (c *Cache[K, V]) Mode() Mode { return c.impl.Mode() }

// SetMode changes the mode of this cache in this process, for the reads that begin afterwards. It accepts
// the forms of [Mode.UnmarshalText], but returns an error for the empty mode. Caches built from it keep
// their entries. Its indexes are off unless it is on; they appear in [Client.Caches], but ignore SetMode.
//
// ModeShadow requires a loader, and an authoritative cache is always on. After a *ConfigError, the mode is
// unchanged.
func (c *Cache[K, V]) SetMode(mode Mode) error { return c.impl.SetMode(mode) }

func (c *Cache[K, V]) untyped() {}
