package faults

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// isUnavailable checks that err wraps ErrUnavailable.
func isUnavailable(t testing.TB, what string, err error) {
	t.Helper()
	if !errors.Is(err, cache.ErrUnavailable) {
		t.Errorf("%s: %v; want ErrUnavailable", what, err)
	}
}

// strict disables the fallback to the loader.
func strict(s *Setup) { s.Policy.Fallback = cache.FallbackError }

func TestFallback_ErrorDoesNotCallTheLoader(t *testing.T) {
	redistest.Slow(t)
	w := NewWorld(t)
	a, proxy, disconnect := w.CutOff(t, strict, Once)
	for _, key := range []string{"here", "k", "bypassed"} {
		w.Put(key, V1)
	}
	a.MustGetFrom(t, "here", V1, cache.TierLoader) // a miss confirmed by Redis
	AwaitIdle(t, a.Client)
	a.MustGetFrom(t, "here", V1, cache.TierLocal)
	MustDo(t, a.Set(t.Context(), "bypassed", V1))
	before := w.Loads()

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
	if !errors.As(err, &failed) || len(failed.ByKey) != 2 || len(values) != 1 || values["here"] != V1 {
		t.Fatalf("GetMany = %v, %v; want the local values, and errors for two keys", values, err)
	}
	isUnavailable(t, "k in a batch", failed.ByKey["k"])
	isUnavailable(t, "none in a batch", failed.ByKey["none"])
	_, err = a.Fetch(t.Context(), "fetched", func(context.Context) (string, error) {
		t.Error("the loader of Fetch was called")
		return V1, nil
	})
	isUnavailable(t, "Fetch", err)
	if n := w.Loads() - before; n != 0 {
		t.Errorf("%d loads", n)
	}
	if s := a.Stats(); s.Unavailable != 5 || s.Degraded != 0 {
		t.Errorf("%d keys count as unavailable, %d as degraded; want 5 and none", s.Unavailable, s.Degraded)
	}

	w.Put("bypassed", V2)
	IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "bypassed"))
	if n := a.Client.Stats().OpenBreakers; n != 1 {
		t.Fatalf("%d open breakers after 6 failures", n)
	}
	_, err = a.Get(t.Context(), "bypassed")
	isUnavailable(t, "a bypassed key, while Redis is failing", err)

	proxy.Refuse(false)
	Eventually(t, "Redis is used again", func() bool {
		v, err := a.Get(t.Context(), "k")
		return v == V1 && err == nil
	})
	AwaitIdle(t, a.Client)
	w.Holds(t, a, "k", V1)
	degraded := a.Stats().Degraded
	a.MustGetFrom(t, "bypassed", V2, cache.TierLoader) // otherwise the key would be unavailable until its TTL ends
	if s := a.Stats(); s.Unavailable < 6 || s.Degraded != degraded+1 {
		t.Errorf("%d keys count as unavailable, %d more as degraded; want 6 or more, and 1", s.Unavailable, s.Degraded-degraded)
	}
	if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
		t.Errorf("missing row: %v", err)
	}
}

// A failed lease counts as unavailable even if the read succeeded.
func TestFallback_ErrorWhenOnlyTheLeaseFails(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	a := w.Instance(t, strict)
	w.Put("k", V1)
	MustDo(t, w.Server.Admin().ConfigSet(t.Context(), "maxmemory", "1").Err())
	_, err := a.Get(t.Context(), "k")
	isUnavailable(t, "a miss without a lease", err)
	if w.Loads() != 0 {
		t.Error("the loader was called")
	}
	MustDo(t, w.Server.Admin().ConfigSet(t.Context(), "maxmemory", "0").Err())
	a.MustGetFrom(t, "k", V1, cache.TierLoader)
}

func TestFallback_DegradedEntryIsKeptBriefly(t *testing.T) {
	redistest.Slow(t)
	// askOften reads an existing and a missing key 100 times, and returns the number of loads.
	askOften := func(t *testing.T, w *World, a *Instance, want string) (loads int) {
		t.Helper()
		before := w.Loads()
		for range 100 {
			a.MustGet(t, "k", want)
			if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
				t.Fatalf("missing row: %v", err)
			}
			if m, err := a.GetMany(t.Context(), []string{"none", "k"}); len(m) != 1 || m["k"] != want || err != nil {
				t.Fatalf("GetMany = %v, %v", m, err)
			}
		}
		return w.Loads() - before
	}
	t.Run("without a bus", func(t *testing.T) {
		w := NewWorld(t)
		a, _, disconnect := w.CutOff(t, LongDegradedTTL)
		w.Put("k", V1)
		disconnect()
		if n := askOften(t, w, a, V1); n != 2 {
			t.Errorf("%d loads of two keys", n)
		}
		if s := a.Stats(); s.Degraded != 2 || s.LocalFills != 2 || s.Fills != 0 || s.Unavailable != 0 {
			t.Errorf("%+v; want two degraded keys, cached only locally", s)
		}
		for _, key := range []string{"k", "none"} {
			if raw := w.Raw(t, a, key); raw != "" {
				t.Errorf("Redis holds %q", raw)
			}
		}
	})
	t.Run("with a bus that is down", func(t *testing.T) {
		w := NewWorld(t)
		a, _, disconnect := w.CutOff(t, WithHeartbeat(SlowHeartbeat))
		w.Put("k", V1)
		a.AwaitLive(t)
		disconnect()
		a.AwaitBusDown(t)
		if n := askOften(t, w, a, V1); n > 4 { // twice each, if the gap was reported late
			t.Errorf("%d loads of two keys", n)
		}
	})
	t.Run("unless there is no local tier", func(t *testing.T) {
		w := NewWorld(t)
		a, _, disconnect := w.CutOff(t, LongDegradedTTL, LocalTTL(cache.Off))
		w.Put("k", V1)
		disconnect()
		for range 3 {
			a.MustGetFrom(t, "k", V1, cache.TierLoader)
		}
		if s := a.Stats(); w.Loads() != 3 || s.Degraded != 3 || s.LocalFills != 0 {
			t.Errorf("%d loads, %d of them degraded, %d fills; want 3, 3 and none", w.Loads(), s.Degraded, s.LocalFills)
		}
	})
	t.Run("unless negative caching is off", func(t *testing.T) {
		w := NewWorld(t)
		a, _, disconnect := w.CutOff(t, LongDegradedTTL, func(s *Setup) { s.Policy.NegativeTTL = cache.Off })
		disconnect()
		for range 3 {
			if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
				t.Errorf("missing row: %v", err)
			}
		}
		if n := w.Loads(); n != 3 {
			t.Errorf("%d loads, want 3", n)
		}
	})
	t.Run("also with a healthy Redis while a delete is pending", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t, Valved, Once, LongDegradedTTL)
		MustDo(t, a.Set(t.Context(), "k", V1))
		w.Put("k", V2)
		a.Unconfirmed(t, "k")
		if n := askOften(t, w, a, V2); n != 2 {
			t.Errorf("%d loads of two keys", n)
		}
		w.Holds(t, a, "k", V1)
	})
	t.Run("and no longer", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
			loads := 0
			users := MustNew(t, dial(), "user", func(ctx context.Context, keys []int) (map[int]string, error) {
				loads++
				time.Sleep(2 * time.Second) // hits must not extend the TTL
				return LoadText(ctx, keys)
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
		for name, change := range Changes {
			t.Run(name, func(t *testing.T) {
				w := NewWorld(t)
				a, _, disconnect := w.CutOff(t, LongDegradedTTL, Once)
				w.Put("k", V1)
				disconnect()
				a.MustGetFrom(t, "k", V1, cache.TierLoader)
				a.MustGetFrom(t, "k", V1, cache.TierLocal)
				if err := change(t.Context(), w, a, "k", V2); name != "a failed Update that committed" {
					IsUnconfirmed(t, name, err)
				}
				r, err := a.GetResult(t.Context(), "k")
				if r.Value != V2 || r.Tier != cache.TierLoader || r.Why != cache.WhyBypassed || err != nil {
					t.Errorf("%+v, %v; want %s from the loader", r, err, V2)
				}
				a.MustGetFrom(t, "k", V2, cache.TierLocal)
			})
		}
	})
	t.Run("loaded meanwhile", func(t *testing.T) {
		w := NewWorld(t)
		a, _, disconnect := w.CutOff(t, LongDegradedTTL, Once)
		w.Put("k", V1)
		disconnect()
		gate, reader := w.StartHeld(t, a, "k")
		w.Put("k", V2)
		IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
		gate.Open()
		Receive(t, "the earlier caller", reader).OneOf(t, V1, V2)
		AwaitIdle(t, a.Client)
		a.MustGetFrom(t, "k", V2, cache.TierLoader)
		a.MustGetFrom(t, "k", V2, cache.TierLocal)
		if n := a.Stats().LocalOvertaken; n != 1 {
			t.Errorf("%d entries were superseded, want 1", n)
		}
	})
	t.Run("a row that was absent", func(t *testing.T) {
		w := NewWorld(t)
		a, _, disconnect := w.CutOff(t, LongDegradedTTL, Once)
		disconnect()
		for range 2 {
			_, _ = a.Get(t.Context(), "k")
		}
		w.Put("k", V1)
		IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
		a.MustGet(t, "k", V1)
	})
}

// withFailingReads returns an instance whose Redis reads fail while its bus stays live.
func withFailingReads(t testing.TB, w *World) *Instance {
	t.Helper()
	proxy := redistest.NewProxy(t, w.Server.Addr())
	i := w.Instance(t, Through(proxy), WithHeartbeat(SlowHeartbeat))
	i.AwaitLive(t)
	proxy.DropReply(1<<30, "get\r\n", false)
	return i
}

func TestFallback_BusRemovesDegradedEntries(t *testing.T) {
	t.Run("kept before", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t, WithHeartbeat(SlowHeartbeat)), withFailingReads(t, w)
		w.Put("k", V1)
		b.MustGetFrom(t, "k", V1, cache.TierLoader)
		for range 20 {
			b.MustGetFrom(t, "k", V1, cache.TierLocal)
		}
		w.Change(t, a, "k", V2)
		// A read that overlaps the eviction would load a value that cannot be stored.
		Eventually(t, "the message", func() bool { return b.Stats().Received == 1 })
		b.MustGetFrom(t, "k", V2, cache.TierLoader)
		b.MustGetFrom(t, "k", V2, cache.TierLocal)
		if s := b.Stats(); s.Degraded != 2 || s.RedisHits+s.Misses != 0 {
			t.Errorf("%+v; want two loads without Redis", s)
		}
	})
	t.Run("loaded meanwhile", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t, WithHeartbeat(SlowHeartbeat)), withFailingReads(t, w)
		w.Put("k", V1)
		gate, reader := w.StartHeld(t, b, "k")
		w.Change(t, a, "k", V2)
		Eventually(t, "the message", func() bool { return b.Stats().Received == 1 })
		gate.Open()
		Receive(t, "the earlier caller", reader).OneOf(t, V1, V2)
		AwaitIdle(t, b.Client)
		b.MustGetFrom(t, "k", V2, cache.TierLoader)
		b.MustGetFrom(t, "k", V2, cache.TierLocal)
	})
	t.Run("by a gap", func(t *testing.T) {
		w := NewWorld(t)
		b := withFailingReads(t, w)
		w.Put("k", V1)
		b.MustGetFrom(t, "k", V1, cache.TierLoader)
		b.MustGetFrom(t, "k", V1, cache.TierLocal)
		w.Put("k", V2)
		before := b.Gaps()
		w.Server.KillClients(t, "pubsub")
		Eventually(t, "a gap", func() bool { return b.Gaps() > before })
		b.AwaitValue(t, "k", V2)
	})
}
