package cache

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// Client holds the state that a process's caches share: the Redis client, the invalidation bus and the
// load limit. It is safe for concurrent use.
type Client struct {
	impl clientMethods
	clientHook
}

// Open returns a Client for a Redis client, which it neither changes nor closes. It does not wait
// for Redis, and succeeds even if Redis is unavailable.
//
// Any redis.UniversalClient works except a Ring, which moves keys when a shard fails, and a cluster
// client that reads from replicas, which return invalidated values. Use
// Config.Telemetry instead of go-redis hooks to observe the cache: hooks do not get the caller's
// context, and those of a cluster client miss the commands that go directly to the nodes.
func Open(rdb redis.UniversalClient, config Config) (*Client, error) {
	err := transport.Validate(rdb)
	if err == nil {
		err = transport.ValidateReads(rdb)
	}
	if e, ok := errors.AsType[*ConfigError](err); ok && e.Value == "nil" {
		e.Remedy += "; to run without Redis, use cache.OpenLocal"
	}
	config, configErr := config.withDefaults()
	if err := errors.Join(err, configErr); err != nil {
		return nil, wrap("%w", err)
	}
	return open(rdb, config)
}

// OpenLocal returns a Client without Redis, for development, tests and single-process deployments.
// Its caches have the same API, but store values only in this process, for Policy.TTL regardless of
// LocalTTL, and within Policy.LocalEntries and LocalBytes. Invalidations do not reach other clients, and Bus
// returns nil. While another process reads a feed, the caches that it invalidates serve nothing.
func OpenLocal(config Config) (*Client, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, wrap("%w", err)
	}
	return open(nil, config)
}

// Local reports whether the client came from [OpenLocal].
func (c *Client) Local() bool { return c.impl.Local() }

// Config returns the configuration with its defaults filled in.
func (c *Client) Config() Config { return c.impl.Config() }

// Bus returns the invalidation bus, or nil if it is disabled; Live and Health accept a nil bus. Each
// cache publishes under its name, and applications may use other names for their own in-memory data.
// The bus is closed with the client.
func (c *Client) Bus() *invalidation.Bus { return c.impl.Bus() }

// Check diagnoses problems with Redis, the Redis client, the invalidation bus and the cache policies.
// It writes, reads and deletes a test entry and waits for a bus heartbeat, which takes at most a few
// Redis timeouts plus three heartbeats, or until ctx is done. An empty result means that no problem
// was found. Warnings about the settings of Redis and its client are also logged once after Open, or when
// the first authoritative cache is created if they concern such caches.
func (c *Client) Check(ctx context.Context) []Finding { return c.impl.Check(ctx) }

// AddCheck adds a check to [Client.Check] until remove is called. Feeds use it to report their
// problems. The function may be called concurrently and must return when its context is done.
func (c *Client) AddCheck(look func(ctx context.Context) []Finding) (remove func()) {
	return c.impl.AddCheck(look)
}

// AllowContextKey declares that the value of a context key changes no result of the client, as with a request ID, or is part of
// every cache key that it could change. Pass the key itself, or its name from the warning if it is not exported.
//
// Without a declaration, a load that finds a value in its caller's context is neither stored nor shared. Spans, baggage,
// loggers and the values of the standard library need none, and none covers a transaction. For a tenant, prefer
// [Hooks].BackgroundContext, which applies to one cache and also supplies the value to refreshes and audits.
func (c *Client) AllowContextKey(key any) { c.impl.AllowContextKey(key) }

// Close shuts down the client and its caches. Call it after the last request. Later calls return
// ErrClosed, even for locally cached keys.
//
// Close cancels loads, waits for writes in flight and retries unconfirmed deletes for one second. It
// takes at most 2*ReadBudget + 3*WriteBudget + 2.5 seconds.
//
// The error lists any work still running, such as a loader that ignores its context, and wraps
// ErrUnconfirmed if deletes or a repair were lost. An unfinished replay that other processes share is
// only logged. Close is idempotent and may be called concurrently, even from a loader.
func (c *Client) Close() error { return c.impl.Close() }

// Caches returns the client's caches, sorted by name.
func (c *Client) Caches() []Untyped { return c.impl.Caches() }

// Stats returns the counters of the client.
func (c *Client) Stats() ClientStats { return c.impl.Stats() }

// InvalidateTags invalidates every entry that has one of the tags (see [Hooks].Tags), in all caches
// of the namespace and all processes. Its cost does not depend on the number of entries. Call it
// after the commit. It has the guarantees and errors of Invalidate, except that another process may
// read such an entry from Redis until it receives the message, usually within milliseconds.
//
// A tag that is empty or longer than 1,024 bytes is an error, but the other tags are still
// invalidated. After ErrUnconfirmed, this process reads no entry with one of the tags from Redis
// until a retry succeeds.
func (c *Client) InvalidateTags(ctx context.Context, tags ...string) error {
	return c.impl.InvalidateTags(ctx, tags...)
}

// InvalidateAllTags invalidates every entry that has tags. Use it when the changes are unknown, such
// as after restoring the database.
func (c *Client) InvalidateAllTags(ctx context.Context) error {
	return c.impl.InvalidateAllTags(ctx)
}
