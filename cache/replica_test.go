package cache_test

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
)

func replicaLag(d time.Duration) func(*setup) { return func(s *setup) { s.policy.ReplicaLag = d } }

func TestReplicaLag_EntryExpiresWithTheMarker(t *testing.T) {
	const lag = 300 * time.Millisecond
	for scope, invalidate := range invalidationScopes {
		for _, state := range []string{"value", "absent", "slow load"} {
			t.Run(scope+"/"+state, func(t *testing.T) {
				// Fake time makes the boundary exact.
				synctest.Test(t, func(t *testing.T) {
					server, replica := cachetest.NewRedis(t), &source{rows: map[string]string{}}
					open := func() *instance {
						client := server.Open(cache.Config{})
						c, err := cache.New(client, "users", replica.load, cache.Policy{TTL: time.Hour, StaleTTL: time.Hour, ReplicaLag: lag},
							cache.Hooks[string, string]{Tags: func(string, string) []string { return []string{"red"} }})
						mustDo(t, err)
						return &instance{Cache: c, client: client}
					}
					reader, writer := open(), open()
					reader.Get(t.Context(), "creates the tag set")
					time.Sleep(2 * lag)
					if state != "absent" {
						replica.put("k", oldRow)
					}
					mustDo(t, errors.Join(invalidate(t.Context(), writer), writer.client.Close()))
					synctest.Wait()
					load := replica.hold(t)
					if state != "slow load" {
						load.open()
					}
					for range 3 {
						reader.startGet(t.Context(), "k")
						time.Sleep(lag / 3)
					}
					replica.put("k", newRow)
					time.Sleep(2 * time.Millisecond)
					late := reader.startGet(t.Context(), "k")
					synctest.Wait()
					load.open()
					(<-late).must(t, newRow)
					time.Sleep(2 * lag)
					if reader.mustGet(t, "k", newRow); replica.loads() != 3 {
						t.Errorf("%d loads, want 3", replica.loads())
					}
				})
			})
		}
	}
}

func TestReplicaLag_LoaderChoosesThePrimary(t *testing.T) {
	scopes := maps.Clone(invalidationScopes)
	scopes["Set, then evicted"] = func(ctx context.Context, i *instance) error {
		err := i.Set(ctx, "k", newRow)
		i.client.DropLocal()
		return cmp.Or(err, i.rdb.Del(ctx, i.PhysicalKey(t, "k")).Err())
	}
	for scope, invalidate := range scopes {
		t.Run(scope, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world, open opener) {
				i := open(tagged, replicaLag(time.Minute), func(s *setup) {
					s.loader = cache.Single(func(ctx context.Context, _ string) (string, error) {
						return map[bool]string{false: oldRow, true: newRow}[cache.RecentlyInvalidated(ctx)], nil
					})
				})
				mustDo(t, i.rdb.ZAdd(t.Context(), i.client.TagsKey(), redis.Z{Score: 1, Member: "floor"}).Err()) // a new set counts as an invalidation
				i.mustGet(t, "k", oldRow)
				i.client.Idle(t) // the first load holds the lease until its value is stored
				mustDo(t, invalidate(t.Context(), i))
				i.mustGet(t, "k", newRow)
				i.client.Idle(t)
				if s := i.Look(t.Context(), "k"); !s.Local.Usable || max(s.Local.StaleFor, s.Redis.StaleFor) > time.Minute+time.Second {
					t.Errorf("the entry outlives the marker: %+v", s)
				}
			})
		})
	}
}
