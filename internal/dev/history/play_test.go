package history

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/invalidation"
)

// Durations are short, so that expiry and renewal happen often.
const (
	heartbeat   = 30 * time.Millisecond
	readBudget  = 60 * time.Millisecond
	writeBudget = 120 * time.Millisecond
	degradedTTL = 300 * time.Millisecond
	ttl         = 2 * time.Second  // short, so that values are served stale, and refreshed
	staleTTL    = 20 * time.Second // far above the bound, so that an invalid entry lasts long enough to be noticed
	softTimeout = time.Millisecond // a load takes up to three
	// bound is the longest staleness: three missed heartbeats, then DegradedTTL, plus slack for a busy
	// machine and a paused process.
	bound = 3*heartbeat + degradedTTL + 2*time.Second
)

const (
	cacheName = "rows"
	allName   = "all"   // the cache that is invalidated only by InvalidateAll
	tagName   = "tag"   // the cache that is invalidated only by tag
	marksName = "marks" // a mark signals that all earlier messages were handled
)

// loaderDelay is the maximum delay that a load adds to its query.
const loaderDelay = 3 * time.Millisecond

// database is the source of all instances: a separate Redis without faults.
type database struct{ rdb *redis.Client }

func (d database) load(ctx context.Context, keys []string) (map[string]string, error) {
	values, err := d.rdb.MGet(ctx, keys...).Result()
	if err != nil {
		return nil, err
	}
	rows := map[string]string{}
	for i, v := range values {
		if text, ok := v.(string); ok {
			rows[keys[i]] = text
		}
	}
	time.Sleep(rand.N(loaderDelay)) // leaves time for others to invalidate the row
	return rows, nil
}

// caches holds the caches of one instance.
type caches struct {
	namespace string
	client    *cache.Client
	rows, all *cache.Cache[string, string]
	tagged    *cache.Cache[string, string]

	// unverified is the time, in Unix nanoseconds, of the last gap that the checker has not seen. The caches
	// may have missed any invalidation confirmed since then.
	unverified atomic.Int64
}

// drop invalidates a group of keys together: a whole cache, or a tag.
func (c *caches) drop(ctx context.Context, versions map[string]int) error {
	for key := range versions {
		if isTagged(key) {
			return c.client.InvalidateTags(ctx, theTag)
		}
	}
	return c.all.InvalidateAll(ctx)
}

// of returns the cache of a key.
func (c *caches) of(key string) *cache.Cache[string, string] {
	switch {
	case isOfAll(key):
		return c.all
	case isTagged(key):
		return c.tagged
	}
	return c.rows
}

func isOfAll(key string) bool  { return strings.Contains(key, "-all-") }
func isTagged(key string) bool { return strings.Contains(key, "-tag-") }
func isFed(key string) bool    { return strings.Contains(key, "-feed-") }

// open opens the caches of an instance.
func open(rdb redis.UniversalClient, d database, namespace string, local bool) (*caches, error) {
	client, err := cache.Open(rdb, cache.Config{
		Namespace: namespace, ReadBudget: readBudget, WriteBudget: writeBudget, Heartbeat: heartbeat, DegradedTTL: degradedTTL,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}
	policy := cache.Policy{
		TTL: ttl, LeaseTTL: 300 * time.Millisecond, LoadTimeout: 10 * time.Second, // longer than any pause of a process
		LocalEntries: 1000,
		StaleTTL:     staleTTL, SoftTimeout: softTimeout, RefreshAfter: 0.5,
	}
	if !local {
		policy.LocalTTL, policy.RefreshAfter = cache.Off, cache.Off
	}
	c := &caches{namespace: namespace, client: client}
	client.Bus().Subscribe("", invalidation.Handler{Inline: true, Gap: func(string) { c.unverified.CompareAndSwap(0, time.Now().UnixNano()) }}) // subscribes before the caches do
	// A Version hook would mask the races that these rows test.
	c.rows, err = cache.New(client, cacheName, d.load, policy, cache.Hooks[string, string]{TTLFor: func(_, v string) time.Duration {
		return ttl / time.Duration(1+len(v)%2)
	}})
	if err == nil {
		c.all, err = cache.New(client, allName, d.load, policy, cache.Hooks[string, string]{Version: func(v string) uint64 {
			n, _ := strconv.ParseUint(v, 10, 64)
			return n
		}})
	}
	if err == nil {
		c.tagged, err = cache.New(client, tagName, d.load, policy, cache.Hooks[string, string]{Tags: func(string, string) []string { return []string{theTag, "another"} }})
	}
	return c, err
}

// theTag is the tag of every value in the tagged cache.
const theTag = "the tag"

// mark publishes the version of an invalidation, after it and through the same node.
func (c *caches) mark(ctx context.Context, rdb redis.UniversalClient, key string, version int) {
	node := physical(c.namespace, key)
	switch {
	case isOfAll(key):
		node = epoch(c.namespace, key)
	case isTagged(key):
		node = c.namespace + ":s:tags"
	}
	m := hook.Of(c.client.Bus()).Prepare(marksName, fmt.Sprintf("%s/%d", key, version))
	defer m.Done()
	err := rdb.Eval(ctx, "return redis.call('PUBLISH', ARGV[1], ARGV[2])", []string{node}, m.Channel, m.Payload).Err()
	if redis.HasErrorPrefix(err, "Script attempted") { // redistest.ShardedPublish
		rdb.Publish(ctx, m.Channel, m.Payload)
	}
}

// epoch is the key under which Redis holds the epoch of the cache of a key.
func epoch(namespace, key string) string {
	switch {
	case isOfAll(key):
		return namespace + ":c:" + allName
	case isTagged(key):
		return namespace + ":c:" + tagName
	}
	return namespace + ":c:" + cacheName
}

// physical is the key under which Redis holds an entry.
func physical(namespace, key string) string { return epoch(namespace, key) + ":" + key }

// instance is the cache API of one process.
type instance interface {
	name() string
	get(ctx context.Context, key string) (string, error)
	getMany(ctx context.Context, keys []string) (map[string]string, error)
	update(ctx context.Context, key string, commit func() (string, int, error)) (version int, err error)
	invalidate(ctx context.Context, key string, version int) error
	// invalidateAll invalidates a group of keys, which are at the given versions.
	invalidateAll(ctx context.Context, versions map[string]int) error
}

// local is an instance in this process.
type local struct {
	*caches
	label  string
	direct redis.UniversalClient // bypasses the proxy
}

func (w *world) openLocal(t testing.TB, label string, rdb redis.UniversalClient, near bool) *local {
	t.Helper()
	c, err := open(rdb, w.source, w.namespace, near)
	if err != nil {
		t.Fatal(err)
	}
	client := c.client
	t.Cleanup(func() {
		if err := client.Close(); err != nil {
			t.Error(err)
		}
	})
	l := &local{caches: c, label: label, direct: w.topology.client(t)}
	client.Bus().Subscribe(marksName, invalidation.Handler{
		Keys: func(marks []string) {
			// A mark can arrive on a new subscription before its first heartbeat, in which case the preceding
			// message was missed.
			for _, m := range marks {
				if client.Bus().Live() {
					w.receivedMark(label, m)
				}
			}
		},
		Gap: func(string) {
			if at := c.unverified.Swap(0); at != 0 {
				w.check.gap(label, time.Unix(0, at))
			}
		},
	})
	return l
}

func (l *local) name() string { return l.label }

func (l *local) get(ctx context.Context, key string) (string, error) { return l.of(key).Get(ctx, key) }

func (l *local) getMany(ctx context.Context, keys []string) (map[string]string, error) {
	return l.of(keys[0]).GetMany(ctx, keys)
}

func (l *local) update(ctx context.Context, key string, commit func() (string, int, error)) (version int, err error) {
	_, err = l.rows.Update(ctx, key, func(context.Context) (value string, err error) {
		value, version, err = commit()
		return value, err
	})
	if err == nil {
		l.mark(ctx, l.direct, key, version)
	}
	return version, err
}

func (l *local) invalidate(ctx context.Context, key string, version int) error {
	err := l.of(key).Invalidate(ctx, key)
	if err == nil && !isOfAll(key) && !isTagged(key) {
		l.mark(ctx, l.direct, key, version)
	}
	return err
}

func (l *local) invalidateAll(ctx context.Context, versions map[string]int) error {
	err := l.drop(ctx, versions)
	if err == nil {
		for key, version := range versions {
			l.mark(ctx, l.direct, key, version)
		}
	}
	return err
}
