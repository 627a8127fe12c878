package read

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A key that is missing from the cache must not fail the batch. The loader is asked for the missing keys
// only.
func TestGetMany_MissingKeyDoesNotFailOthers(t *testing.T) {
	keys := make([]string, 10)
	for i := range keys {
		keys[i] = fmt.Sprintf("k%d", i+1)
	}
	server := redistest.Start(t) // dedicated, because its commands are counted
	for name, missing := range map[string][]string{
		"first and last": {"k1", "k10"},
		"first":          {"k1"},
		"middle":         {"k5"},
		"last":           {"k10"},
		"all":            keys,
		"none":           {},
	} {
		t.Run(name, func(t *testing.T) {
			namespace, ctx := server.Prefix(t), t.Context()
			source := NewRecords(keys...)
			seed := NewCache(t, OpenPeerOn(t, server, namespace), NewRecords().Load, cache.Policy{TTL: time.Minute})
			in := OpenPeerOn(t, server, namespace)
			rows := NewCache(t, in, source.Load, cache.Policy{TTL: time.Minute})
			version := map[string]int{}
			for _, key := range keys {
				if version[key] = 1; !slices.Contains(missing, key) {
					version[key] = 7
					if err := seed.Set(ctx, key, Record{Key: key, Version: 7}); err != nil {
						t.Fatal(err)
					}
				}
			}
			for _, what := range []string{"the first batch", "from the local tier", "from Redis"} {
				if what == "from Redis" {
					DropLocal(in.Client)
				}
				commands, trips := in.Sent(t, func() {
					all, err := rows.GetMany(ctx, keys)
					if err != nil || len(all) != len(keys) {
						t.Errorf("%s: %d rows, %v", what, len(all), err)
					}
					for key, row := range all {
						if row != (Record{Key: key, Version: version[key]}) {
							t.Errorf("%s: %s is %v, want version %d", what, key, row, version[key])
						}
					}
				})
				switch {
				case what == "from the local tier":
					if trips != 0 {
						t.Errorf("%s: %v in %d trips", what, commands, trips)
					}
				case commands["mget"] != 1 || (what == "from Redis" || len(missing) == 0) && (len(commands) != 1 || trips != 1):
					t.Errorf("%s: %v in %d trips, want one MGET in one", what, commands, trips)
				}
			}
			if asked := fmt.Sprint(source.Asked()); asked != fmt.Sprint(slices.Sorted(slices.Values(missing))) {
				t.Errorf("the loader was asked for %v, want %v", asked, missing)
			}
			if n := source.Calls(); n != min(1, len(missing)) {
				t.Errorf("%d loader calls for %d missing keys", n, len(missing))
			}
			if errs := in.Stats().RedisErrors; len(errs) != 0 {
				t.Errorf("a missing key was counted as a Redis error: %v", errs)
			}
		})
	}

	t.Run("absent and of a wrong type", func(t *testing.T) {
		namespace, ctx := NewNamespace(t), t.Context()
		source := NewRecords("k3")
		in := OpenPeer(t, namespace)
		rows := NewCache(t, in, source.Load, cache.Policy{TTL: time.Minute})
		if err := redistest.Shared(t).Admin().RPush(ctx, PhysicalKey(t, rows, "k1"), "x").Err(); err != nil {
			t.Fatal(err)
		}
		if err := rows.Set(ctx, "k2", Record{Key: "k2", Version: 7}); err != nil {
			t.Fatal(err)
		}
		DropLocal(in.Client)
		for range 3 {
			all, err := rows.GetMany(ctx, []string{"k1", "k2", "k3", "k4"}) // k1 and k4 have no row
			if err != nil || len(all) != 2 || all["k2"].Version != 7 || all["k3"].Version != 1 {
				t.Errorf("got %v, %v", all, err)
			}
			AwaitIdle(t, in.Client)
			DropLocal(in.Client)
		}
		if asked := fmt.Sprint(source.Asked()); asked != "[k1 k3 k4]" {
			t.Errorf("the loader was asked for %s", asked)
		}
	})
}

// Duplicate keys can confuse a loader, so a key that appears twice in a batch is requested once.
func TestGetMany_DuplicateKeyIsLoadedOnce(t *testing.T) {
	keys := []string{"a", "b", "a", "c", "b", "a"}
	server := redistest.Start(t) // dedicated, because its commands are counted
	// strict fails on duplicates, and counts the keys.
	strict := func(source *Records) cache.Loader[string, Record] {
		return func(ctx context.Context, keys []string) (map[string]Record, error) {
			for i, key := range keys {
				if slices.Contains(keys[:i], key) {
					return nil, fmt.Errorf("%q twice in %q", key, keys)
				}
			}
			return source.Load(ctx, keys)
		}
	}
	for name, loader := range map[string]func(*Records) cache.Loader[string, Record]{
		"Batch": strict,
		"Single": func(source *Records) cache.Loader[string, Record] {
			return cache.Single(func(ctx context.Context, key string) (Record, error) {
				all, err := source.Load(ctx, []string{key})
				return all[key], err
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			in, source, ctx := OpenPeerOn(t, server, server.Prefix(t)), NewRecords("a", "b", "c", "x", "y"), t.Context()
			rows := NewCache(t, in, loader(source), cache.Policy{TTL: time.Minute})
			check := func(what string, trips int, want map[string]int) {
				t.Helper()
				commands, made := in.Sent(t, func() {
					all, err := rows.GetMany(ctx, keys)
					if err != nil || len(all) != 3 {
						t.Errorf("%s: %v, %v", what, all, err)
					}
					for _, key := range keys {
						if all[key] != (Record{Key: key, Version: 1}) {
							t.Errorf("%s: %s is %v", what, key, all[key])
						}
					}
				})
				if made != trips || !maps.Equal(commands, want) {
					t.Errorf("%s: %v in %d trips, want %v in %d", what, commands, made, want, trips)
				}
			}
			LoadFillScripts(t, server)
			if _, err := rows.GetMany(ctx, []string{"x", "y"}); err != nil {
				t.Fatal(err)
			}
			AwaitIdle(t, in.Client)
			before, warm := len(source.Asked()), rows.Stats()

			check("cold", 3, map[string]int{"mget": 1, "set": 3, "evalsha": 3}) // a lease and a fill for each
			if n := rows.Stats().Fills - warm.Fills; n != 3 {
				t.Errorf("%d fills, want 3", n)
			}
			if n := len(source.Asked()) - before; n != 3 {
				t.Errorf("the loader was asked %d times, want once for each of three keys: %q", n, source.Asked())
			}
			check("from the local tier", 0, map[string]int{})
			DropLocal(in.Client)
			check("from Redis", 1, map[string]int{"mget": 1})

			commands, trips := in.Sent(t, func() {
				if err := rows.Invalidate(ctx, keys...); err != nil {
					t.Error(err)
				}
			})
			if n := rows.Stats().Invalidated; n != 3 {
				t.Errorf("%d deletes, want 3: %v in %d trips", n, commands, trips)
			}
			check("after Invalidate", 3, map[string]int{"mget": 1, "set": 3, "evalsha": 3})
			if n := len(source.Asked()) - before; n != 6 {
				t.Errorf("the loader was asked %d times, want twice for each of three keys", n)
			}
		})
	}
}

// Redis rejects a command without keys, so an empty batch must reach neither Redis nor the loader.
func TestBatch_EmptyBatchMakesNoCalls(t *testing.T) {
	server := redistest.Start(t) // dedicated, because its commands are counted
	in, source, ctx := OpenPeerOn(t, server, server.Prefix(t)), NewRecords("a", "b"), t.Context()
	rows := NewCache(t, in, source.Load, cache.Policy{TTL: time.Minute})
	if _, err := rows.GetMany(ctx, []string{"a", "b", "absent"}); err != nil {
		t.Fatal(err)
	}
	commands, trips := in.Sent(t, func() {
		for name, keys := range map[string][]string{"nil": nil, "empty": {}} {
			if all, err := rows.GetMany(ctx, keys); err != nil || all == nil || len(all) != 0 {
				t.Errorf("GetMany(%s): %v, %v; want an empty map", name, all, err)
			}
			if err := rows.Invalidate(ctx, keys...); err != nil {
				t.Errorf("Invalidate(%s): %v", name, err)
			}
		}
		if all, err := rows.GetMany(ctx, []string{"a", "b"}); err != nil || len(all) != 2 {
			t.Errorf("GetMany of local keys: %v, %v", all, err)
		}
		if all, err := rows.GetMany(ctx, []string{"absent"}); err != nil || all == nil || len(all) != 0 {
			t.Errorf("GetMany of locally cached absent keys: %v, %v", all, err)
		}
	})
	if trips != 0 || len(commands) != 0 {
		t.Errorf("Redis was asked: %v in %d trips", commands, trips)
	}
	if source.Calls() != 1 {
		t.Errorf("%d loader calls, want 1", source.Calls())
	}
}

func TestSetMany_FillsBothTiersInFewRoundTrips(t *testing.T) {
	server := redistest.Start(t)
	namespace := server.Prefix(t)
	a := Open(t, server.Client(t), Patient(cache.Config{Namespace: namespace, Heartbeat: SlowHeartbeat}))
	Eventually(t, "the bus is live", a.Bus().Live) // without one, a slow call reads the epoch again
	b := Open(t, server.Client(t), cache.Config{Namespace: namespace, ReadBudget: Patience, WriteBudget: Patience})
	none := func(context.Context, []string) (map[string]string, error) { return nil, nil }
	policy := cache.Policy{TTL: time.Hour, LeaseTTL: time.Minute} // a renewal of the leases would add round trips
	here, there := MustNew(t, a, "row", none, policy), MustNew(t, b, "row", none, policy)
	ctx := t.Context()
	values := map[string]string{}
	for i := range 1200 {
		values[fmt.Sprintf("k%d", i)] = fmt.Sprintf("v%d", i)
	}
	Eventually(t, "the scripts are loaded and the epoch is known", func() bool { return here.Set(ctx, "k0", "") == nil && TrustsEpoch(here) && KnowsEpoch(here) })
	fills := here.Stats()
	trips := a.Stats().RoundTrips
	MustDo(t, here.SetMany(ctx, values))
	if n := a.Stats().RoundTrips - trips; n != 6 {
		t.Errorf("1200 leases and 1200 fills went in %d round trips, want 6", n)
	}
	got, err := there.GetMany(ctx, []string{"k0", "k7", "k1199", "absent"})
	if err != nil || len(got) != 3 || got["k7"] != "v7" || got["k1199"] != "v1199" {
		t.Errorf("%v, %v", got, err)
	}
	// Generation collisions and a busy store can keep a few entries out of the local tier.
	if s := here.Stats(); s.LocalFills < 1100 || s.LocalFills+s.LocalOvertaken+s.LocalRejected > 1200+fills.LocalFills+fills.LocalOvertaken+fills.LocalRejected {
		t.Errorf("%+v; want nearly all 1200 in the local tier", s)
	}
	if ttl := server.Admin().TTL(ctx, PhysicalKey(t, here, "k5")).Val(); ttl <= 0 || ttl > a.Config().DegradedTTL {
		t.Errorf("k5 lives for %v", ttl)
	}

	err = here.SetMany(ctx, map[string]string{"good": "1", "": "2"})
	var failed *cache.KeyErrors[string]
	if !errors.As(err, &failed) || len(failed.ByKey) != 1 || !errors.Is(failed.ByKey[""], cache.ErrBadKey) {
		t.Errorf("a bad key among good ones: %v", err)
	}
	if v, err := there.Get(ctx, "good"); v != "1" || err != nil {
		t.Errorf("its neighbour: %q, %v", v, err)
	}
	MustDo(t, here.SetMany(ctx, nil))
	MustDo(t, a.Close())
	if err := here.SetMany(ctx, values); !errors.Is(err, cache.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

// Each key that Redis did not accept is deleted, or its delete is pending.
func TestSetMany_FailedWritesAreDeletedOrPending(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	server := redistest.Start(t)
	client := Open(t, server.Client(t), cache.Config{Namespace: "broken", ReadBudget: 200 * time.Millisecond, WriteBudget: 200 * time.Millisecond})
	rows := MustNew(t, client, "row", LoadText[string], cache.Policy{TTL: time.Hour})
	server.Kill(t)
	err := rows.SetMany(t.Context(), map[string]string{"a": "1", "b": "2"})
	var failed *cache.KeyErrors[string]
	if !errors.As(err, &failed) || len(failed.ByKey) != 2 || !errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("without Redis: %v", err)
	}
	if r, err := rows.GetResult(t.Context(), "a"); r.Value != "a row" || r.Why != cache.WhyBypassed || err != nil {
		t.Errorf("%+v, %v; want the loader's", r, err)
	}
	if err := client.Close(); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("Close with pending deletes: %v", err)
	}
}
