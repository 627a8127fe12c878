package cache

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// Idle waits until no flight, fill, delete or loader is under way.
func (c *Client) Idle(t testing.TB) {
	t.Helper()
	if left := c.work.Wait(10*time.Second) + c.deletes.Wait(10*time.Second) + c.loaders.Wait(10*time.Second); left > 0 {
		t.Fatalf("%d goroutines of the client are still busy", left)
	}
}

// DropLocal voids all that the local tiers of a client hold, and forgets nothing else.
func (c *Client) DropLocal() {
	for _, cache := range c.members() {
		cache.epochs().Local.Move()
	}
}

// KnowsEpoch reports whether the next read goes without asking for the epoch.
func (c *Cache[K, V]) KnowsEpoch() bool {
	_, epoch := c.validity.Epochs.Current()
	return epoch != 0
}

// Generation names what this process holds now.
func (c *Cache[K, V]) Generation() uint32 { return c.validity.Epochs.Local.Now() }

// Invalidated reports whether all that was held at a generation is void: the process knows of an InvalidateAll.
func (c *Cache[K, V]) Invalidated(since uint32) bool {
	return c.validity.Epochs.Local.Void(since) && c.Generation() != since
}

// MissAnything does what a gap of the bus does.
func (c *Client) MissAnything() {
	c.markUnverified()
}

// EpochKey returns the Redis key of a cache's epoch.
func EpochKey(namespace, name string) string { return keys.NewLayout(namespace, name).EpochKey }

// DeleteDigest is what calls of the script that deletes hold, once the server knows it.
func DeleteDigest() string { return store.Digest(store.PreludeLua + store.DeleteLua) }

// PhysicalKey returns the key under which Redis holds an entry.
func (c *Cache[K, V]) PhysicalKey(t testing.TB, key K) string {
	t.Helper()
	physical, _, err := c.keys.Physical(key)
	if err != nil {
		t.Fatal(err)
	}
	return physical
}

// ShiftServerClock makes what the client knows of the server's clock wrong by d, as if that had been
// set since the client last heard of it, a while ago.
func (c *Client) ShiftServerClock(d time.Duration) {
	then := c.clock.Now() - int64(2*time.Second)
	c.clock.Observe((then+c.clock.Server.Load().Lower+int64(d))/1000, then, then)
}

// RetryEvery sets the time between two tries of what Redis did not confirm, before the first cache
// is made.
func (c *Client) RetryEvery(d time.Duration) { c.delivery.RetryInterval = d }

// Remember sets how many deletes that Redis did not confirm are remembered, before the first.
func (c *Cache[K, V]) Remember(n int) { c.pending.MaxKeys = n }

// ForgetServerClock makes what the server's clock shows unknown.
func (c *Client) ForgetServerClock() { c.clock.Doubt() }

// RefreshesRunning returns how many refreshes run.
func (c *Cache[K, V]) RefreshesRunning() int { return int(c.refreshes.running.Load()) }

// Reload runs the refresh of a key in the calling goroutine. It calls begun when it has encoded the key
// and creates its flight. The cache must be idle.
func (c *Cache[K, V]) Reload(ctx context.Context, key K, begun func()) {
	c.flightPool = sync.Pool{New: func() any {
		c.flightPool.New = nil
		begun()
		return nil
	}}
	l := new(loadGroup).addCaller()
	l.begin(ctx)
	c.reload([]K{key}, l, c.loader)
}

// FillScripts are the scripts of which one fills, as the server gets them.
var FillScripts = []string{store.FillLua, store.PreludeLua + store.FillTimedLua}

// TagCalls counts the invalidations of tags that this process knows of.
func (c *Client) TagCalls() uint64 { return c.tags.Pending.Sequence() }

// KeepTags changes how many tags Redis remembers.
func (c *Client) KeepTags(n int) { c.tags.Redis.Kept = n }

// TagsKey is where Redis has the tags.
func (c *Client) TagsKey() string { return c.tags.Redis.Key }

// RememberTags changes how many tags are remembered whose invalidation Redis has not confirmed.
func (c *Client) RememberTags(n int) { c.tags.Pending.MaxKeys = n }

// TagsPending reports whether an invalidation of tags is not confirmed.
func (c *Client) TagsPending() bool { return c.tags.Pending.Any() }

// Closed reports whether Close has been called.
func (c *Client) Closed() bool { return c.closed.Load() }

// ProbeShards runs the probe that precedes the first multi-key delete of each minute.
func (c *Cache[K, V]) ProbeShards(t testing.TB) {
	t.Helper()
	if safe, err := c.client.link.MultiKey.Safe(t.Context(), c.client.read.Do, c.redis.Prefix); !safe || err != nil {
		t.Fatalf("multi-key scripts are safe: %v, %v", safe, err)
	}
}
