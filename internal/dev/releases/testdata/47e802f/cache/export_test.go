package cache

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/testhook"
	"github.com/go-nearside/nearside/internal/servertime"
)

// This file gives the tests of v0.5.0 their access to the inside of the current code, as suite/inside.go does for today's.

func coreOf[K comparable, V any](c *Cache[K, V]) *core { return typedOf(c).core }

// Idle waits until no flight, fill, delete or loader is in progress.
func (c *Client) Idle(t testing.TB) {
	t.Helper()
	if left := stateOf(c).rt.Work.Wait(10*time.Second) + stateOf(c).deletes.Wait(10*time.Second) + stateOf(c).rt.Loaders.Wait(10*time.Second); left > 0 {
		t.Fatalf("%d goroutines of the client are still busy", left)
	}
}

// DropLocal makes all local entries of a client unusable, and changes nothing else.
func (c *Client) DropLocal() {
	for _, cache := range stateOf(c).members() {
		cache.Tiers.Validity.All.SetUnverified()
	}
}

// KnowsEpoch reports whether the epoch is cached.
func (c *Cache[K, V]) KnowsEpoch() bool {
	_, epoch := coreOf(c).Tiers.Validity.Epochs.Current()
	return epoch != 0
}

// Generation returns the generation of the local tier.
func (c *Cache[K, V]) Generation() uint32 { return coreOf(c).Tiers.Validity.Epochs.Local.Now() }

// Invalidated reports whether the process has learned of an InvalidateAll since a generation.
func (c *Cache[K, V]) Invalidated(since uint32) bool {
	return coreOf(c).Tiers.Validity.Epochs.Local.InvalidatedSince(since) && c.Generation() != since
}

// Poll runs the periodic check of the epochs and tags.
func (c *Client) Poll(ctx context.Context) { stateOf(c).poll(ctx) }

// MissAnything simulates a gap of the bus.
func (c *Client) MissAnything() {
	stateOf(c).setUnverified()
}

// EpochKey returns the Redis key of a cache's epoch.
func EpochKey(namespace, name string) string { return keys.NewLayout(namespace, name).EpochKey }

// DeleteDigest returns the SHA-1 with which the delete script is called.
func DeleteDigest() string { return store.Digest(store.Library.Link(store.DeleteLua)) }

// ParseFrame parses the content of a Redis key.
var ParseFrame = testhook.ParseFrame

// PhysicalKey returns the key under which Redis holds an entry.
func (c *Cache[K, V]) PhysicalKey(t testing.TB, key K) string {
	t.Helper()
	physical, _, err := typedOf(c).keyed.keys.Physical(key)
	if err != nil {
		t.Fatal(err)
	}
	return physical
}

// ShiftServerClock makes the client's estimate of the server's clock wrong by d, as if that clock had been set since
// the client last read it.
func (c *Client) ShiftServerClock(d time.Duration) {
	then := stateOf(c).rt.Clock.Now().Add(-2 * time.Second)
	stateOf(c).rt.Clock.Observe(servertime.Server(0).Add(then.Sub(0)+stateOf(c).rt.Clock.Server.Load().Lower+d), then, then)
}

// RetryEvery sets the interval between retries of unconfirmed invalidations, which then also applies after a circuit breaker
// has closed. It must precede the first cache.
func (c *Client) RetryEvery(d time.Duration) {
	stateOf(c).rt.Delivery.RetryInterval, stateOf(c).rt.Delivery.RecoveryDelay = d, d
}

// Remember sets the limit of unconfirmed deletes. It must precede the first one.
func (c *Cache[K, V]) Remember(n int) { coreOf(c).Tiers.Pending.MaxKeys = n }

// DisableSwap has nothing to do, because all fills use scripts.
func (c *Client) DisableSwap() {}

// ForgetServerClock discards the estimate of the server's clock.
func (c *Client) ForgetServerClock() { stateOf(c).rt.Clock.Forget() }

// RefreshesRunning returns the number of refreshes in progress.
func (c *Cache[K, V]) RefreshesRunning() int { return coreOf(c).Reader.Refresher.Running() }

// StartRefresh starts the refresh of a key, whether or not it is due.
func (c *Cache[K, V]) StartRefresh(ctx context.Context, key K) {
	row := new(local.Row[K, V])
	row.Key = key
	coreOf(c).Reader.Refresher.Refresh(ctx, coreOf(c).loader, []*base.Row{&row.Entry})
}

// FillScripts are the sources of the two fill scripts.
var FillScripts = []string{store.Library.Link(store.FillLua), store.Library.Link(store.FillTimedLua)}

// TagCalls counts the tag invalidations that this process has seen.
func (c *Client) TagCalls() uint64 { return stateOf(c).rt.Tags.Pending.Sequence() }

// KeepTags changes how many tags Redis remembers.
func (c *Client) KeepTags(n int) {
	stateOf(c).rt.Tags.Set = stateOf(c).rt.Backend.NewTagSet(c.TagsKey(), n)
}

// TagsKey returns the Redis key of the tag set.
func (c *Client) TagsKey() string { return keys.TagSetKey(stateOf(c).config.Namespace) }

// RememberTags sets the limit of unconfirmed tag invalidations.
func (c *Client) RememberTags(n int) { stateOf(c).rt.Tags.Pending.MaxKeys = n }

// TagsPending reports whether an invalidation of tags is not confirmed, or may yet be replayed. The release replayed as soon
// as the bus saw a new server. The current code does so when the reply to the next mark shows a loss.
func (c *Client) TagsPending() bool {
	s := stateOf(c)
	awaitsMark := s.repairer.LastGap() != 0 && s.repairer.Marks.Status().Oldest < s.repairer.LastGap()
	queuesPending := slices.ContainsFunc(s.members(), func(c *core) bool { return s.repairer.LastGap() != 0 && c.Tiers.Pending.Replaying() })
	return awaitsMark || queuesPending || s.rt.Tags.Pending.Any()
}

// Closed reports whether Close has been called.
func (c *Client) Closed() bool { return stateOf(c).rt.Closed.Load() }

// ProbeShards runs the survey that precedes the first multi-key delete of each minute.
func (c *Cache[K, V]) ProbeShards(t testing.TB) {
	t.Helper()
	safe, err := stateOf(c.Client()).redis.Topology.MultiKey.Safe(t.Context(), stateOf(c.Client()).redis.Read.Do, coreOf(c).Keys.Prefix)
	if !safe || err != nil {
		t.Fatalf("multi-key scripts are safe: %v, %v", safe, err)
	}
}

// ChangeOtherKey has the effect that an unrelated invalidation has on local entries.
func (c *Client) ChangeOtherKey() { stateOf(c).rt.Generations.Bump(0) }

// RememberRecent sets how many keys are remembered for a failover. It must precede the first write.
func (c *Cache[K, V]) RememberRecent(n int) { coreOf(c).Tiers.Pending.MaxRecent = n }

// RememberRecentTags is RememberRecent for tags.
func (c *Client) RememberRecentTags(n int) { stateOf(c).rt.Tags.Pending.MaxRecent = n }

// HasRecent reports whether the cache or its client remembers an invalidation for a failover.
func (c *Cache[K, V]) HasRecent() bool {
	return coreOf(c).Tiers.Pending.Remembers() || coreOf(c).client.rt.Tags.Pending.Remembers()
}

// TrustsEpoch reports whether the cache has cached its epoch, which it stops doing once it has handled a gap.
func (c *Cache[K, V]) TrustsEpoch() bool {
	epochs := &coreOf(c).Tiers.Validity.Epochs
	_, epoch := epochs.Current()
	return epochs.Seen() != 0 && epoch != 0 // Seen waits for a gap that is being handled
}

// KnownMasters returns the number of cluster nodes whose restart the client would notice.
func (c *Client) KnownMasters() int { return stateOf(c).repairer.Marks.Status().Marked }
