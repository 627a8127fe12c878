package cache_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// isUnavailable checks that err wraps ErrUnavailable.
func isUnavailable(t testing.TB, what string, err error) {
	t.Helper()
	if !errors.Is(err, cache.ErrUnavailable) {
		t.Errorf("%s: %v; want ErrUnavailable", what, err)
	}
}

// longDegradedTTL caches values loaded without Redis for longer than any test runs.
func longDegradedTTL(s *setup) { s.config.DegradedTTL = time.Hour }

// strict disables the fallback to the loader.
func strict(s *setup) { s.policy.Fallback = cache.FallbackError }

func TestFallback_ErrorDoesNotCallTheLoader(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	a, proxy, disconnect := w.cutOff(t, strict, once)
	for _, key := range []string{"here", "k", "bypassed"} {
		w.put(key, v1)
	}
	a.mustGetFrom(t, "here", v1, cache.TierLoader) // a miss confirmed by Redis
	a.client.Idle(t)
	a.mustGetFrom(t, "here", v1, cache.TierLocal)
	mustDo(t, a.Set(t.Context(), "bypassed", v1))
	before := w.loads()

	disconnect()
	_, err := a.Get(t.Context(), "k")
	isUnavailable(t, "Get", err)
	r, err := a.GetResult(t.Context(), "k")
	isUnavailable(t, "GetResult", err)
	if r.Value != "" || r.Tier != 0 {
		t.Errorf("%+v returned with ErrUnavailable", r)
	}
	values, err := a.GetMany(t.Context(), []string{"k", "here", "none"})
	var failed *cache.KeyErrors[string]
	if !errors.As(err, &failed) || len(failed.ByKey) != 2 || len(values) != 1 || values["here"] != v1 {
		t.Fatalf("GetMany = %v, %v; want the local values, and errors for two keys", values, err)
	}
	isUnavailable(t, "k in a batch", failed.ByKey["k"])
	isUnavailable(t, "none in a batch", failed.ByKey["none"])
	_, err = a.Fetch(t.Context(), "fetched", func(context.Context) (string, error) {
		t.Error("the loader of Fetch was called")
		return v1, nil
	})
	isUnavailable(t, "Fetch", err)
	if n := w.loads() - before; n != 0 {
		t.Errorf("%d loads", n)
	}
	if s := a.Stats(); s.Unavailable != 5 || s.Degraded != 0 {
		t.Errorf("%d keys count as unavailable, %d as degraded; want 5 and none", s.Unavailable, s.Degraded)
	}

	w.put("bypassed", v2)
	isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "bypassed"))
	if n := a.client.Stats().OpenBreakers; n != 1 {
		t.Fatalf("%d open breakers after 6 failures", n)
	}
	_, err = a.Get(t.Context(), "bypassed")
	isUnavailable(t, "a bypassed key, while Redis is failing", err)

	proxy.Refuse(false)
	eventually(t, "Redis is used again", func() bool {
		v, err := a.Get(t.Context(), "k")
		return v == v1 && err == nil
	})
	a.client.Idle(t)
	w.holds(t, a, "k", v1)
	degraded := a.Stats().Degraded
	a.mustGetFrom(t, "bypassed", v2, cache.TierLoader) // otherwise the key would be unavailable until its TTL ends
	if s := a.Stats(); s.Unavailable < 6 || s.Degraded != degraded+1 {
		t.Errorf("%d keys count as unavailable, %d more as degraded; want 6 or more, and 1", s.Unavailable, s.Degraded-degraded)
	}
	if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
		t.Errorf("missing row: %v", err)
	}
}

// A failed lease counts as unavailable even if the read succeeded.
func TestFallback_ErrorWhenOnlyTheLeaseFails(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	a := w.instance(t, strict)
	w.put("k", v1)
	mustDo(t, w.server.Admin().ConfigSet(t.Context(), "maxmemory", "1").Err())
	_, err := a.Get(t.Context(), "k")
	isUnavailable(t, "a miss without a lease", err)
	if w.loads() != 0 {
		t.Error("the loader was called")
	}
	mustDo(t, w.server.Admin().ConfigSet(t.Context(), "maxmemory", "0").Err())
	a.mustGetFrom(t, "k", v1, cache.TierLoader)
}

func TestFallback_DegradedEntryIsKeptBriefly(t *testing.T) {
	redistest.Slow(t)
	// askOften reads an existing and a missing key 100 times, and returns the number of loads.
	askOften := func(t *testing.T, w *world, a *instance, want string) (loads int) {
		t.Helper()
		before := w.loads()
		for range 100 {
			a.mustGet(t, "k", want)
			if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
				t.Fatalf("missing row: %v", err)
			}
			if m, err := a.GetMany(t.Context(), []string{"none", "k"}); len(m) != 1 || m["k"] != want || err != nil {
				t.Fatalf("GetMany = %v, %v", m, err)
			}
		}
		return w.loads() - before
	}
	t.Run("without a bus", func(t *testing.T) {
		w := newWorld(t)
		a, _, disconnect := w.cutOff(t, longDegradedTTL)
		w.put("k", v1)
		disconnect()
		if n := askOften(t, w, a, v1); n != 2 {
			t.Errorf("%d loads of two keys", n)
		}
		if s := a.Stats(); s.Degraded != 2 || s.LocalFills != 2 || s.Fills != 0 || s.Unavailable != 0 {
			t.Errorf("%+v; want two degraded keys, cached only locally", s)
		}
		for _, key := range []string{"k", "none"} {
			if raw := w.raw(t, a, key); raw != "" {
				t.Errorf("Redis holds %q", raw)
			}
		}
	})
	t.Run("with a bus that is down", func(t *testing.T) {
		w := newWorld(t)
		a, _, disconnect := w.cutOff(t, withHeartbeat(slowHeartbeat))
		w.put("k", v1)
		a.awaitLive(t)
		disconnect()
		a.awaitBusDown(t)
		if n := askOften(t, w, a, v1); n > 4 { // twice each, if the gap was reported late
			t.Errorf("%d loads of two keys", n)
		}
	})
	t.Run("unless there is no local tier", func(t *testing.T) {
		w := newWorld(t)
		a, _, disconnect := w.cutOff(t, longDegradedTTL, localTTL(cache.Off))
		w.put("k", v1)
		disconnect()
		for range 3 {
			a.mustGetFrom(t, "k", v1, cache.TierLoader)
		}
		if s := a.Stats(); w.loads() != 3 || s.Degraded != 3 || s.LocalFills != 0 {
			t.Errorf("%d loads, %d of them degraded, %d fills; want 3, 3 and none", w.loads(), s.Degraded, s.LocalFills)
		}
	})
	t.Run("unless negative caching is off", func(t *testing.T) {
		w := newWorld(t)
		a, _, disconnect := w.cutOff(t, longDegradedTTL, func(s *setup) { s.policy.NegativeTTL = cache.Off })
		disconnect()
		for range 3 {
			if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
				t.Errorf("missing row: %v", err)
			}
		}
		if n := w.loads(); n != 3 {
			t.Errorf("%d loads, want 3", n)
		}
	})
	t.Run("also with a healthy Redis while a delete is pending", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t, valved, once, longDegradedTTL)
		mustDo(t, a.Set(t.Context(), "k", v1))
		w.put("k", v2)
		a.unconfirmed(t, "k")
		if n := askOften(t, w, a, v2); n != 2 {
			t.Errorf("%d loads of two keys", n)
		}
		w.holds(t, a, "k", v1)
	})
	t.Run("and no longer", func(t *testing.T) {
		inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
			loads := 0
			users := mustNew(t, dial(), "user", func(ctx context.Context, keys []int) (map[int]string, error) {
				loads++
				time.Sleep(2 * time.Second) // hits must not extend the TTL
				return loadText(ctx, keys)
			}, cache.Policy{TTL: time.Hour, Jitter: cache.Off})
			server.SetError("LOADING Redis is loading the dataset in memory")
			for second := range 12 {
				if _, err := users.Get(t.Context(), 1); err != nil {
					t.Error(err)
				}
				if want := 1 + second/5; loads != want {
					t.Errorf("%d loads after %d calls a second apart, want %d: DegradedTTL is 5 s", loads, second+1, want)
				}
				time.Sleep(time.Second)
			}
		})
	})
}

// Entries cached without Redis are invalidated like any other local entry.

func TestFallback_InvalidateRemovesDegradedEntries(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	t.Run("kept before", func(t *testing.T) {
		for name, change := range changes {
			t.Run(name, func(t *testing.T) {
				w := newWorld(t)
				a, _, disconnect := w.cutOff(t, longDegradedTTL, once)
				w.put("k", v1)
				disconnect()
				a.mustGetFrom(t, "k", v1, cache.TierLoader)
				a.mustGetFrom(t, "k", v1, cache.TierLocal)
				if err := change(t.Context(), w, a, "k", v2); name != "a failed Update that committed" {
					isUnconfirmed(t, name, err)
				}
				r, err := a.GetResult(t.Context(), "k")
				if r.Value != v2 || r.Tier != cache.TierLoader || r.Why != cache.WhyBypassed || err != nil {
					t.Errorf("%+v, %v; want %s from the loader", r, err, v2)
				}
				a.mustGetFrom(t, "k", v2, cache.TierLocal)
			})
		}
	})
	t.Run("loaded meanwhile", func(t *testing.T) {
		w := newWorld(t)
		a, _, disconnect := w.cutOff(t, longDegradedTTL, once)
		w.put("k", v1)
		disconnect()
		gate, reader := w.startHeld(t, a, "k")
		w.put("k", v2)
		isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
		gate.open()
		receive(t, "the earlier caller", reader).oneOf(t, v1, v2)
		a.client.Idle(t)
		a.mustGetFrom(t, "k", v2, cache.TierLoader)
		a.mustGetFrom(t, "k", v2, cache.TierLocal)
		if n := a.Stats().LocalOvertaken; n != 1 {
			t.Errorf("%d entries were superseded, want 1", n)
		}
	})
	t.Run("a row that was absent", func(t *testing.T) {
		w := newWorld(t)
		a, _, disconnect := w.cutOff(t, longDegradedTTL, once)
		disconnect()
		for range 2 {
			_, _ = a.Get(t.Context(), "k")
		}
		w.put("k", v1)
		isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
		a.mustGet(t, "k", v1)
	})
}

// withFailingReads returns an instance whose Redis reads fail while its bus stays live.
func (w *world) withFailingReads(t testing.TB) *instance {
	t.Helper()
	proxy := redistest.NewProxy(t, w.server.Addr())
	i := w.instance(t, through(proxy), withHeartbeat(slowHeartbeat))
	i.awaitLive(t)
	proxy.DropReply(1<<30, "get\r\n", false)
	return i
}

func TestFallback_BusRemovesDegradedEntries(t *testing.T) {
	t.Run("kept before", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t, withHeartbeat(slowHeartbeat)), w.withFailingReads(t)
		w.put("k", v1)
		b.mustGetFrom(t, "k", v1, cache.TierLoader)
		for range 20 {
			b.mustGetFrom(t, "k", v1, cache.TierLocal)
		}
		w.change(t, a, "k", v2)
		// A read that overlaps the eviction would load a value that cannot be stored.
		eventually(t, "the message", func() bool { return b.Stats().Received == 1 })
		b.mustGetFrom(t, "k", v2, cache.TierLoader)
		b.mustGetFrom(t, "k", v2, cache.TierLocal)
		if s := b.Stats(); s.Degraded != 2 || s.RedisHits+s.Misses != 0 {
			t.Errorf("%+v; want two loads without Redis", s)
		}
	})
	t.Run("loaded meanwhile", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t, withHeartbeat(slowHeartbeat)), w.withFailingReads(t)
		w.put("k", v1)
		gate, reader := w.startHeld(t, b, "k")
		w.change(t, a, "k", v2)
		eventually(t, "the message", func() bool { return b.Stats().Received == 1 })
		gate.open()
		receive(t, "the earlier caller", reader).oneOf(t, v1, v2)
		b.client.Idle(t)
		b.mustGetFrom(t, "k", v2, cache.TierLoader)
		b.mustGetFrom(t, "k", v2, cache.TierLocal)
	})
	t.Run("by a gap", func(t *testing.T) {
		w := newWorld(t)
		b := w.withFailingReads(t)
		w.put("k", v1)
		b.mustGetFrom(t, "k", v1, cache.TierLoader)
		b.mustGetFrom(t, "k", v1, cache.TierLocal)
		w.put("k", v2)
		before := b.gaps()
		w.server.KillClients(t, "pubsub")
		eventually(t, "a gap", func() bool { return b.gaps() > before })
		b.awaitValue(t, "k", v2)
	})
}
