package faults

import (
	"context"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// A circuit breaker probes Redis only when it rejects a call, so the client must supply such calls itself.
func TestRecovery_IdleProcessUsesRedisOnItsFirstRead(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		MustDo(t, w.Instance(t, WithoutLoader).Set(t.Context(), "k", V1))
		i := w.Instance(t, WithoutLoader)
		w.Fake.Down()
		for range 10 {
			_, _ = i.Get(t.Context(), "k")
		}
		if i.Client.Stats().OpenBreakers != 1 {
			t.Fatal("the circuit breaker did not open")
		}
		w.Fake.Up()
		time.Sleep(3 * time.Second)
		i.MustGetFrom(t, "k", V1, cache.TierRedis)
	})
}

// A failover discards the estimate of the server's clock, without which no entry is known to be fresh.
func TestRecovery_ReadWithoutALoaderSurvivesALostClockEstimate(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		MustDo(t, w.Instance(t, WithoutLoader).Set(t.Context(), "k", V1))
		i := w.Instance(t, WithoutLoader, Valved)
		synctest.Wait()
		reply := i.Valve.After(t, ARead)
		read := i.StartGet(t.Context(), "k")
		reply.Await(t, "the read")
		ForgetServerClock(i.Client)
		reply.Open()
		Receive(t, "the result", read).Must(t, V1)
	})
}

// The marks and the bus notice a new server independently, and each discards the estimate.
func TestRecovery_ReadSurvivesTwoLostClockEstimates(t *testing.T) {
	for name, changes := range map[string][]func(*Setup){"with a loader": nil, "without one": {WithoutLoader}} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				MustDo(t, w.Instance(t, changes...).Set(t.Context(), "k", V1))
				i := w.Instance(t, append(changes, Valved)...)
				synctest.Wait()
				first := i.Valve.After(t, ARead)
				read := Start(func() (string, error) { return i.GetCached(t.Context(), "k") })
				first.Await(t, "the first read")
				ForgetServerClock(i.Client)

				second := i.Valve.After(t, i.ScriptOn(t, "k")) // which also reads the time
				first.Open()
				second.Await(t, "the second read")
				ForgetServerClock(i.Client)
				second.Open()
				Receive(t, "the result", read).Must(t, V1)
			})
		})
	}
}

// A new process recreates a lost epoch without knowing of the old one. An older process must not answer that with an
// InvalidateAll, which would destroy the values that were set since.
func TestRecovery_ValueSetAfterDataLossStays(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		older := w.Instance(t, WithoutLoader)
		MustDo(t, older.Set(t.Context(), "other", V0))
		MustDo(t, older.RDB.FlushAll(t.Context()).Err())
		time.Sleep(time.Minute)
		MustDo(t, w.Instance(t, WithoutLoader).Set(t.Context(), "k", V1))
		older.MustGet(t, "k", V1)
	})
}

// A failover can undo an invalidation whose writer has died. A process that remembers it would reject everything that
// later processes store, unless it raises the epoch or tag number in Redis again.
func TestRecovery_ProcessesAgreeAfterALostInvalidation(t *testing.T) {
	tagged := func(s *Setup) { s.Hooks.Tags = func(string, string) []string { return []string{"tag"} } }
	for name, tc := range map[string]struct {
		invalidate func(context.Context, *Instance) error
		save       func(context.Context, *Instance) (restore func() error)
	}{
		"InvalidateAll": {
			func(ctx context.Context, i *Instance) error { return i.InvalidateAll(ctx) },
			func(ctx context.Context, i *Instance) func() error {
				key := EpochKey("test", i.Name())
				epoch := i.RDB.Get(ctx, key).Val()
				return func() error { return i.RDB.Set(ctx, key, epoch, 0).Err() }
			},
		},
		"InvalidateTags": {
			func(ctx context.Context, i *Instance) error { return i.Client.InvalidateTags(ctx, "tag") },
			func(ctx context.Context, i *Instance) func() error {
				key := TagsKey(i.Client)
				members := i.RDB.ZRangeWithScores(ctx, key, 0, -1).Val()
				return func() error {
					_, err := i.RDB.TxPipelined(ctx, func(p redis.Pipeliner) error {
						p.Del(ctx, key)
						return p.ZAdd(ctx, key, members...).Err()
					})
					return err
				}
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				ctx, survivor := t.Context(), w.Instance(t, WithoutLoader, tagged, WithHeartbeat(100*time.Millisecond))
				MustDo(t, survivor.Set(ctx, "other", V0))
				restore := tc.save(ctx, survivor)
				time.Sleep(time.Second)
				MustDo(t, tc.invalidate(ctx, survivor))
				MustDo(t, restore())
				time.Sleep(2 * time.Second) // one poll
				MustDo(t, w.Instance(t, WithoutLoader, tagged).Set(ctx, "k", V1))
				survivor.MustGet(t, "k", V1)
			})
		})
	}
}

// If Redis has lost the tag set, a value with the old tag number is invalid from the start. A Set must therefore not
// continue with that number after it failed to read the current one.
func TestRecovery_SetReadsTheTagsAgainAfterATimeout(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		tagged := func(s *Setup) { s.Hooks.Tags = func(string, string) []string { return []string{"tag"} } }
		var failNext atomic.Bool
		rdb := w.Fake.Client()
		rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
			if Holds(cmd, "test:s:tags") && failNext.Swap(false) {
				return os.ErrDeadlineExceeded
			}
			return nil
		}))
		s := Setup{Config: cache.Config{Namespace: w.Namespace}}
		tagged(&s)
		WithHeartbeat(SlowHeartbeat)(&s)
		i := OpenInstance(t, rdb, s)
		defer i.Client.Close()
		MustDo(t, i.Set(t.Context(), "other", V0))
		time.Sleep(time.Second)
		MustDo(t, rdb.Del(t.Context(), TagsKey(i.Client)).Err())
		failNext.Store(true)
		MustDo(t, i.Set(t.Context(), "k", V1))
		if failNext.Load() {
			t.Fatal("no read of the tags failed")
		}
		w.Instance(t, WithoutLoader, tagged).MustGet(t, "k", V1)
	})
}
