package read

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Tests of how Redis and go-redis failures affect batches.

// holdsKey matches a round trip that contains an instance's key.
func holdsKey(t testing.TB, i *Instance, key string) func(context.Context, redis.Cmder) bool {
	physical := i.PhysicalKey(t, key)
	return func(_ context.Context, cmd redis.Cmder) bool { return Holds(cmd, physical) }
}

func TestBatch_SurvivesScriptFlush(t *testing.T) {
	redistest.Slow(t)
	w := NewWorldOn(t, redistest.Start(t)) // dedicated, because the test flushes its scripts
	// An expired lease would refuse a fill.
	i := w.Instance(t, Valved, func(s *Setup) { s.Policy.LeaseTTL = 10 * time.Minute })
	elsewhere, ctx := w.Instance(t), t.Context()
	keys, values := BatchNames(1, 1000), map[string]string{}
	for _, key := range keys {
		values[key] = V1
		w.Put(key, V1)
	}
	flush := func() { MustDo(t, w.Server.Admin().ScriptFlush(ctx).Err()) }
	// flushed flushes the scripts between the two script round trips of a batch.
	flushed := func(f func() (string, error)) {
		t.Helper()
		middle := i.Valve.Before(t, func(ctx context.Context, cmd redis.Cmder) bool {
			return AScript(ctx, cmd) && holdsKey(t, i, keys[700])(ctx, cmd)
		})
		done := Start(f)
		middle.Await(t, "the second round trip")
		flush()
		middle.Open()
		Receive(t, "a batch", done).Must(t, "")
		AwaitIdle(t, i.Client)
		if n := i.RedisErrors(); n != 0 {
			t.Errorf("%v", i.Client.Stats().RedisErrors)
		}
	}
	has := func(want string) {
		t.Helper()
		DropLocal(elsewhere.Client)
		got, err := elsewhere.GetMany(ctx, keys)
		if err != nil || len(got) != len(keys) || got[keys[0]] != want || got[keys[999]] != want {
			t.Errorf("elsewhere: %d rows, %q, %v", len(got), got[keys[0]], err)
		}
	}
	invalidate := func() (string, error) { return "", i.Invalidate(ctx, keys...) }
	w.WarmUp(t, i)
	before := i.Stats()
	flushed(func() (string, error) { return "", i.SetMany(ctx, values) })
	if n := i.Stats().Fills - before.Fills; n != 1000 {
		t.Errorf("SetMany: %d fills", n)
	}
	has(V1)
	if n := elsewhere.Stats().RedisHits; n != 1000 {
		t.Errorf("SetMany: %d of 1000 keys are in Redis", n)
	}
	flushed(invalidate)
	for _, key := range keys {
		w.Put(key, V2)
	}
	before = i.Stats()
	flushed(func() (string, error) { _, err := i.GetMany(ctx, keys); return "", err })
	if s := i.Stats(); s.Fills-before.Fills != 1000 || s.FillErrors != 0 || s.LoaderCalls-before.LoaderCalls != 1 {
		t.Errorf("GetMany: %+v", s)
	}
	has(V2)

	// Flush at random times too.
	stop, stopped := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				stopped <- nil
				return
			case <-time.After(time.Millisecond):
				if err := w.Server.Admin().ScriptFlush(ctx).Err(); err != nil {
					stopped <- err
					return
				}
			}
		}
	}()
	for range 5 {
		if _, err := invalidate(); err != nil {
			t.Error(err)
		}
		if got, err := i.GetMany(ctx, keys); err != nil || len(got) != len(keys) {
			t.Errorf("%d rows, %v", len(got), err)
		}
		AwaitIdle(t, i.Client)
	}
	close(stop)
	MustDo(t, <-stopped)
	if s := i.Stats(); s.FillErrors != 0 || s.Unconfirmed != 0 {
		t.Errorf("%+v", s)
	}
}

func TestBatch_WrongTypeAffectsOnlyItsKey(t *testing.T) {
	w, ctx, keys := NewWorld(t), t.Context(), BatchNames(1, 100)
	i, want := w.Instance(t, LocalTTL(cache.Off)), map[string]string{}
	for _, key := range keys {
		want[key] = V1
		w.Put(key, V1)
	}
	corrupt := func() {
		for n, key := range []string{keys[0], keys[50], keys[99]} {
			physical, admin := i.PhysicalKey(t, key), w.Server.Admin()
			MustDo(t, admin.Del(ctx, physical).Err())
			switch n {
			case 0:
				MustDo(t, admin.RPush(ctx, physical, "x").Err())
			case 1:
				MustDo(t, admin.HSet(ctx, physical, "f", "x").Err())
			default:
				MustDo(t, admin.SAdd(ctx, physical, "x").Err())
			}
		}
	}
	MustDo(t, i.SetMany(ctx, want))
	calls := map[string]func() error{
		"GetMany": func() error {
			before := i.Stats()
			got, err := i.GetMany(ctx, keys)
			if s := i.Stats(); !maps.Equal(got, want) || s.RedisHits-before.RedisHits != 97 || s.Loads-before.Loads != 3 {
				t.Errorf("%d rows, %d from Redis, %d loaded", len(got), s.RedisHits-before.RedisHits, s.Loads-before.Loads)
			}
			return err
		},
		"SetMany": func() error { return i.SetMany(ctx, want) },
		"Invalidate": func() error {
			err := i.Invalidate(ctx, keys...)
			w.Lacks(t, i, keys[1], V1)
			return errors.Join(err, i.SetMany(ctx, want))
		},
	}
	for name, call := range calls {
		corrupt()
		if err := call(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		AwaitIdle(t, i.Client)
		for _, key := range []string{keys[0], keys[49], keys[50], keys[99]} {
			w.Holds(t, i, key, V1)
		}
	}
}

func TestBatch_RoundTripsAreBoundedAndCancelable_Long(t *testing.T) {
	redistest.Slow(t)
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		const many, part = 10_000, 500
		w, keys := NewWorld(t), BatchNames(1, 10_000)
		for _, key := range keys {
			w.Put(key, V1)
		}
		// Lease renewals on a slow machine would add round trips.
		i := w.Instance(t, valved, LocalTTL(cache.Off), func(s *Setup) { s.Policy.LeaseTTL = 10 * time.Minute })
		w.WarmUp(t, i)
		ProbeShards(t, i.Cache)
		i.Valve.ExpireDirect.Store(true)
		made := func() uint64 { return i.Client.Stats().RoundTrips - i.Valve.Expired.Load() }
		trips := func(what string, want int, f func() error) {
			t.Helper()
			AwaitIdle(t, i.Client)
			before := made()
			MustDo(t, f())
			AwaitIdle(t, i.Client)
			if n := int(made() - before); n != want {
				t.Errorf("%s: %d keys took %d round trips, want %d", what, many, n, want)
			}
		}
		get := func(ctx context.Context) (map[string]string, error) {
			return i.GetMany(ctx, slices.Concat(keys, keys[:100], keys[:1]))
		}
		mustGet := func() error {
			got, err := get(t.Context())
			if len(got) != many || got[keys[many-1]] != V1 {
				err = errors.Join(err, fmt.Errorf("%d rows", len(got)))
			}
			return err
		}
		trips("a cold GetMany", 3*many/part, mustGet)
		trips("a GetMany from Redis", many/part, mustGet)
		trips("an Invalidate", many/part, func() error { return i.Invalidate(t.Context(), slices.Concat(keys, keys)...) })
		if n := w.Loads(); n != 3 { // one per 5,000 keys, plus the warm-up
			t.Errorf("%d loader calls", n)
		}
		MustDo(t, mustGet())
		AwaitIdle(t, i.Client)

		before := made()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		second := i.Valve.Before(t, holdsKey(t, i, keys[part]))
		left := Start(func() (map[string]string, error) { return get(ctx) })
		second.Await(t, "the second round trip")
		cancel()
		if a := Receive(t, "a call returns", left); !errors.Is(a.Err, context.Canceled) {
			t.Errorf("canceled GetMany: %d rows, %v", len(a.Value), a.Err)
		}
		second.Open()
		AwaitIdle(t, i.Client)
		if n := made() - before; n != 2 {
			t.Errorf("%d round trips, although the caller left during the second", n)
		}

		ctx, cancel = context.WithCancel(t.Context())
		defer cancel()
		second = i.Valve.Before(t, holdsKey(t, i, keys[part]))
		dropped := Start(func() (struct{}, error) { return struct{}{}, i.Invalidate(ctx, keys...) })
		second.Await(t, "the second round trip")
		cancel()
		var failed *cache.KeyErrors[string]
		if a := Receive(t, "a call returns", dropped); !errors.Is(a.Err, cache.ErrUnconfirmed) || !errors.As(a.Err, &failed) || len(failed.ByKey) != many-part { // the first batch was confirmed
			t.Errorf("canceled Invalidate: %.200v", a.Err)
		}
		second.Open() // the delete continues in the background
		AwaitIdle(t, i.Client)
		if n := i.Stats().UnconfirmedKeys; n != 0 {
			t.Errorf("%d deletes are unconfirmed", n)
		}
		w.Lacks(t, i, keys[many-1], V1)
	})
}
