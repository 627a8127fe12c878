package write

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestReplicaLag_EntryExpiresWithTheMarker(t *testing.T) {
	const lag = 300 * time.Millisecond
	for scope, invalidate := range InvalidationScopes {
		for _, state := range []string{"value", "absent", "slow load"} {
			t.Run(scope+"/"+state, func(t *testing.T) {
				// Fake time makes the boundary exact.
				synctest.Test(t, func(t *testing.T) {
					server, replica := cachetest.NewRedis(t), &Source{Rows: map[string]string{}}
					open := func() *Instance {
						client := server.Open(cache.Config{})
						c, err := cache.New(client, "users", replica.Load, cache.Policy{TTL: time.Hour, StaleTTL: time.Hour, ReplicaLag: lag},
							cache.Hooks[string, string]{Tags: func(string, string) []string { return []string{"red"} }})
						MustDo(t, err)
						return &Instance{Cache: c, Client: client}
					}
					reader, writer := open(), open()
					reader.Get(t.Context(), "creates the tag set")
					time.Sleep(2 * lag)
					if state != "absent" {
						replica.Put("k", OldRow)
					}
					MustDo(t, errors.Join(invalidate(t.Context(), writer), writer.Client.Close()))
					synctest.Wait()
					load := replica.Hold(t)
					if state != "slow load" {
						load.Open()
					}
					for range 3 {
						reader.StartGet(t.Context(), "k")
						time.Sleep(lag / 3)
					}
					replica.Put("k", NewRow)
					time.Sleep(2 * time.Millisecond)
					late := reader.StartGet(t.Context(), "k")
					synctest.Wait()
					load.Open()
					(<-late).Must(t, NewRow)
					time.Sleep(2 * lag)
					if reader.MustGet(t, "k", NewRow); replica.Loads() != 3 {
						t.Errorf("%d loads, want 3", replica.Loads())
					}
				})
			})
		}
	}
}

// The tags of a row are checked after its load, when a later invalidation may have renewed their markers.
func TestReplicaLag_LaterTagInvalidationDoesNotProlongASlowLoad(t *testing.T) {
	const lag = 300 * time.Millisecond
	for first, invalidate := range InvalidationScopes {
		for _, later := range []string{"tag", "all tags"} {
			t.Run(first+", then "+later, func(t *testing.T) {
				InFakeModes(t, func(t *testing.T, w *World, open Opener) {
					const old, current = "old|red", "current|red"
					i := open(Tagged, ReplicaLag(lag))
					Must(i.GetMany(t.Context(), []string{"creates the tag set"}))
					time.Sleep(2 * lag)

					w.Put("k", old) // the replica lags
					MustDo(t, invalidate(t.Context(), i))
					synctest.Wait()
					load, _ := w.StartHeld(t, i, "k")
					w.Put("k", current)
					time.Sleep(2 * lag)

					afterTheLag := i.StartGet(t.Context(), "k")
					synctest.Wait()
					MustDo(t, InvalidationScopes[later](t.Context(), i))
					load.Open()
					(<-afterTheLag).Must(t, current)
				})
			})
		}
	}
}

func TestReplicaLag_LoaderChoosesThePrimary(t *testing.T) {
	scopes := maps.Clone(InvalidationScopes)
	scopes["Set, then evicted"] = func(ctx context.Context, i *Instance) error {
		err := i.Set(ctx, "k", NewRow)
		DropLocal(i.Client)
		return cmp.Or(err, i.RDB.Del(ctx, i.PhysicalKey(t, "k")).Err())
	}
	for scope, invalidate := range scopes {
		t.Run(scope, func(t *testing.T) {
			InBothModes(t, func(t *testing.T, w *World, open Opener) {
				i := open(Tagged, ReplicaLag(time.Minute), func(s *Setup) {
					s.Loader = cache.Single(func(ctx context.Context, _ string) (string, error) {
						return map[bool]string{false: OldRow, true: NewRow}[cache.RecentlyInvalidated(ctx)], nil
					})
				})
				MustDo(t, i.RDB.ZAdd(t.Context(), TagsKey(i.Client), redis.Z{Score: 1, Member: "floor"}).Err()) // a new set counts as an invalidation
				i.MustGet(t, "k", OldRow)
				AwaitIdle(t, i.Client) // the first load holds the lease until its value is stored
				MustDo(t, invalidate(t.Context(), i))
				i.MustGet(t, "k", NewRow)
				AwaitIdle(t, i.Client)
				if s := i.Look(t.Context(), "k"); !s.Local.Usable || max(s.Local.StaleFor, s.Redis.StaleFor) > time.Minute+time.Second {
					t.Errorf("the entry outlives the marker: %+v", s)
				}
			})
		})
	}
}
