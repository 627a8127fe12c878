package cache_test

import (
	"context"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// A circuit breaker probes Redis only when it rejects a call, so the client must supply such calls itself.
func TestRecovery_IdleProcessUsesRedisOnItsFirstRead(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		mustDo(t, w.instance(t, withoutLoader).Set(t.Context(), "k", v1))
		i := w.instance(t, withoutLoader)
		w.fake.Down()
		for range 10 {
			_, _ = i.Get(t.Context(), "k")
		}
		if i.client.Stats().OpenBreakers != 1 {
			t.Fatal("the circuit breaker did not open")
		}
		w.fake.Up()
		time.Sleep(3 * time.Second)
		i.mustGetFrom(t, "k", v1, cache.TierRedis)
	})
}

// A failover discards the estimate of the server's clock, without which no entry is known to be fresh.
func TestRecovery_ReadWithoutALoaderSurvivesALostClockEstimate(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		mustDo(t, w.instance(t, withoutLoader).Set(t.Context(), "k", v1))
		i := w.instance(t, withoutLoader, valved)
		synctest.Wait()
		reply := i.valve.after(t, aRead)
		read := i.startGet(t.Context(), "k")
		reply.await(t, "the read")
		i.client.ForgetServerClock()
		reply.open()
		receive(t, "the result", read).must(t, v1)
	})
}

// A new process recreates a lost epoch without knowing of the old one. An older process must not answer that with an
// InvalidateAll, which would destroy the values that were set since.
func TestRecovery_ValueSetAfterDataLossStays(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		older := w.instance(t, withoutLoader)
		mustDo(t, older.Set(t.Context(), "other", v0))
		mustDo(t, older.rdb.FlushAll(t.Context()).Err())
		time.Sleep(time.Minute)
		mustDo(t, w.instance(t, withoutLoader).Set(t.Context(), "k", v1))
		older.mustGet(t, "k", v1)
	})
}

// A failover can undo an invalidation whose writer has died. A process that remembers it would reject everything that
// later processes store, unless it raises the epoch or tag number in Redis again.
func TestRecovery_ProcessesAgreeAfterALostInvalidation(t *testing.T) {
	tagged := func(s *setup) { s.hooks.Tags = func(string, string) []string { return []string{"tag"} } }
	for name, tc := range map[string]struct {
		invalidate func(context.Context, *instance) error
		save       func(context.Context, *instance) (restore func() error)
	}{
		"InvalidateAll": {
			func(ctx context.Context, i *instance) error { return i.InvalidateAll(ctx) },
			func(ctx context.Context, i *instance) func() error {
				key := cache.EpochKey("test", i.Name())
				epoch := i.rdb.Get(ctx, key).Val()
				return func() error { return i.rdb.Set(ctx, key, epoch, 0).Err() }
			},
		},
		"InvalidateTags": {
			func(ctx context.Context, i *instance) error { return i.client.InvalidateTags(ctx, "tag") },
			func(ctx context.Context, i *instance) func() error {
				key := i.client.TagsKey()
				members := i.rdb.ZRangeWithScores(ctx, key, 0, -1).Val()
				return func() error {
					_, err := i.rdb.TxPipelined(ctx, func(p redis.Pipeliner) error {
						p.Del(ctx, key)
						return p.ZAdd(ctx, key, members...).Err()
					})
					return err
				}
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				ctx, survivor := t.Context(), w.instance(t, withoutLoader, tagged, withHeartbeat(100*time.Millisecond))
				mustDo(t, survivor.Set(ctx, "other", v0))
				restore := tc.save(ctx, survivor)
				time.Sleep(time.Second)
				mustDo(t, tc.invalidate(ctx, survivor))
				mustDo(t, restore())
				time.Sleep(2 * time.Second) // one poll
				mustDo(t, w.instance(t, withoutLoader, tagged).Set(ctx, "k", v1))
				survivor.mustGet(t, "k", v1)
			})
		})
	}
}

// If Redis has lost the tag set, a value with the old tag number is invalid from the start. A Set must therefore not
// continue with that number after it failed to read the current one.
func TestRecovery_SetReadsTheTagsAgainAfterATimeout(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		tagged := func(s *setup) { s.hooks.Tags = func(string, string) []string { return []string{"tag"} } }
		var failNext atomic.Bool
		rdb := w.fake.Client()
		rdb.AddHook(interceptor(func(cmd redis.Cmder) error {
			if holds(cmd, "test:s:tags") && failNext.Swap(false) {
				return os.ErrDeadlineExceeded
			}
			return nil
		}))
		s := setup{config: cache.Config{Namespace: w.namespace}}
		tagged(&s)
		withHeartbeat(slowHeartbeat)(&s)
		i := openInstance(t, rdb, s)
		defer i.client.Close()
		mustDo(t, i.Set(t.Context(), "other", v0))
		time.Sleep(time.Second)
		mustDo(t, rdb.Del(t.Context(), i.client.TagsKey()).Err())
		failNext.Store(true)
		mustDo(t, i.Set(t.Context(), "k", v1))
		if failNext.Load() {
			t.Fatal("no read of the tags failed")
		}
		w.instance(t, withoutLoader, tagged).mustGet(t, "k", v1)
	})
}
