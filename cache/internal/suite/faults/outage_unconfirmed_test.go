package faults

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestRule6_OnlyANilReplyIsAMiss(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	t.Run("a miss is no error", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t)
		w.Put("k", V1)
		a.MustGet(t, "k", V1)
		if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
			t.Errorf("a row that is not there: %v", err)
		}
		AwaitIdle(t, a.Client)
		if s := a.Stats(); a.RedisErrors() != 0 || s.Misses != 2 {
			t.Errorf("%d misses, errors %v; want 2 and none", s.Misses, a.Client.Stats().RedisErrors)
		}
	})
	t.Run("no lease without read permission", func(t *testing.T) {
		server := redistest.Start(t)
		MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "blind", "on", ">x", "~*", "&*", "+@all").Err())
		w := NewWorldOn(t, server)
		a := OpenInstance(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "blind", "x" }),
			Setup{Config: cache.Config{Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience}, Policy: cache.Policy{TTL: time.Minute}, Loader: w.Load})
		t.Cleanup(func() { MustDo(t, a.Client.Close()) })
		w.Put("k", V1)
		w.Put("other", V2)
		a.MustGet(t, "other", V2)
		MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "blind", "-get", "-mget").Err())
		if r, err := a.GetResult(t.Context(), "k"); r.Value != V1 || r.Why != cache.WhyRedis || err != nil {
			t.Errorf("%+v, %v; want it from the loader, since Redis refused", r, err)
		}
		AwaitIdle(t, a.Client)
		w.Lacks(t, a, "k", V1)
	})
	// The cache enforces its budget with a clone of a *redis.Client, and by abandoning the calls of other
	// clients.
	for kind, hidden := range map[string]bool{"a *redis.Client": false, "another kind of client": true} {
		t.Run("a Redis that hangs costs its budget, "+kind, func(t *testing.T) {
			const budget = 50 * time.Millisecond
			w := NewWorldOn(t, redistest.Start(t))
			a := w.Instance(t, ShortDegradedTTL, func(s *Setup) { s.Config.ReadBudget, s.Config.WriteBudget, s.Wrapped = budget, budget, hidden })
			w.Put("k", V1)
			MustDo(t, a.RDB.Ping(t.Context()).Err())
			AwaitIdle(t, a.Client) // the background calls of Open also count toward the breaker
			w.Server.Pause(t)
			for n := range 4 {
				began := time.Now()
				r, err := a.GetResult(t.Context(), "k")
				if r.Value != V1 || r.Tier != cache.TierLoader || r.Why != cache.WhyRedis || err != nil {
					t.Errorf("%+v, %v", r, err)
				}
				// The Redis client's own timeouts would take 15 s.
				if took := time.Since(began); took > 2*time.Second {
					t.Errorf("Get %d took %v with a budget of %v", n, took, budget)
				}
			}
			began := time.Now()
			if m, err := a.GetMany(t.Context(), []string{"k", "none"}); len(m) != 1 || m["k"] != V1 || err != nil {
				t.Errorf("GetMany = %v, %v", m, err)
			}
			if err := a.Invalidate(t.Context(), "k"); !errors.Is(err, cache.ErrUnconfirmed) {
				t.Errorf("Invalidate: %v", err)
			}
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("a batch and a delete took %v with budgets of %v", took, budget)
			}
			if counted := a.Client.Stats().RedisErrors; counted["timeout"] < 5 || counted["timeout"]+counted["breaker_open"] < 6 {
				t.Errorf("counted %v, want five timeouts and a delete that finds the breaker open", counted)
			}
			w.Server.Resume(t)
		})
	}
	t.Run("a row that exists is never reported missing", func(t *testing.T) {
		w := NewWorld(t)
		proxy := redistest.NewProxy(t, w.Server.Addr())
		a := w.Instance(t, Through(proxy), ShortDegradedTTL)
		w.Put("k", V1)
		proxy.Refuse(true)
		proxy.Cut()
		a.MustGetFrom(t, "k", V1, cache.TierLoader)
		proxy.Refuse(false)
		Eventually(t, "Redis is used again", func() bool {
			a.MustGet(t, "k", V1)
			AwaitIdle(t, a.Client)
			return a.Stats().Fills > 0
		})
		w.Holds(t, a, "k", V1)
	})
	t.Run("cancellation is not a Redis error", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t)
		AwaitIdle(t, a.Client)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := a.Get(ctx, "k"); !errors.Is(err, context.Canceled) {
			t.Errorf("Get with a context that has ended: %v", err)
		}
		AwaitIdle(t, a.Client)
		if n := a.RedisErrors(); n != 0 {
			t.Errorf("%d errors counted: %v", n, a.Client.Stats().RedisErrors)
		}
	})
}

// unconfirmedDelete returns an instance whose Invalidate of "k" did not reach Redis. Redis has v1, and the
// source v2.
func unconfirmedDelete(t *testing.T, w *World) (*redistest.Proxy, *Instance) {
	t.Helper()
	proxy := redistest.NewProxy(t, w.Server.Addr())
	a := w.Instance(t, Through(proxy), ShortDegradedTTL, Once)
	w.Put("k", V1)
	a.MustGet(t, "k", V1)
	AwaitIdle(t, a.Client)
	w.Holds(t, a, "k", V1)
	a.MustGetFrom(t, "k", V1, cache.TierLocal)
	w.Put("k", V2)
	proxy.Refuse(true)
	proxy.Cut()
	err := a.Invalidate(t.Context(), "k")
	var failed *cache.KeyErrors[string]
	if !errors.Is(err, cache.ErrUnconfirmed) || !errors.As(err, &failed) || len(failed.ByKey) != 1 || failed.ByKey["k"] == nil {
		t.Fatalf("Invalidate: %v; want ErrUnconfirmed for the key", err)
	}
	return proxy, a
}

// reconnect makes Redis reachable again, and waits until it serves another key.
func reconnect(t *testing.T, w *World, proxy *redistest.Proxy, i *Instance) {
	t.Helper()
	proxy.Refuse(false)
	w.Put("other", V1)
	Eventually(t, "Redis is used again", func() bool {
		DropLocal(i.Client)
		r, err := i.GetResult(t.Context(), "other")
		AwaitIdle(t, i.Client)
		return err == nil && r.Tier == cache.TierRedis
	})
}

func TestRule7_UnconfirmedDeleteBypassesRedisForItsKey(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	t.Run("until a later one is confirmed", func(t *testing.T) {
		for name, confirm := range Changes {
			t.Run(name, func(t *testing.T) {
				w := NewWorld(t)
				proxy, a := unconfirmedDelete(t, w)
				a.MustGetFrom(t, "k", V2, cache.TierLoader) // the local entry was dropped regardless
				reconnect(t, w, proxy, a)
				w.Holds(t, a, "k", V1) // precondition
				for range 3 {
					r, err := a.GetResult(t.Context(), "k")
					if r.Value != V2 || r.Tier != cache.TierLoader || r.Why != cache.WhyBypassed || err != nil {
						t.Errorf("%+v, %v", r, err)
					}
					if m, err := a.GetMany(t.Context(), []string{"k", "other"}); m["k"] != V2 || m["other"] != V1 || err != nil {
						t.Errorf("GetMany = %v, %v", m, err)
					}
				}
				if n := a.Stats().UnconfirmedKeys; n != 1 {
					t.Errorf("%d keys are bypassed, want 1", n)
				}
				MustDo(t, confirm(t.Context(), w, a, "k", V3))
				if n := a.Stats().UnconfirmedKeys; n != 0 {
					t.Errorf("%d keys are bypassed after a confirmation", n)
				}
				Eventually(t, "a local copy", func() bool { // the value of Set lasts for only DegradedTTL
					r, err := a.GetResult(t.Context(), "k")
					if r.Value != V3 || err != nil {
						t.Fatalf("%+v, %v", r, err)
					}
					return r.Tier == cache.TierLocal
				})
				w.Holds(t, a, "k", V3)
				w.Lacks(t, a, "k", V1)
			})
		}
	})
	t.Run("a failed Update or Set is treated alike", func(t *testing.T) {
		for _, name := range []string{"Update", "Set"} {
			w := NewWorld(t)
			proxy := redistest.NewProxy(t, w.Server.Addr())
			a := w.Instance(t, Through(proxy), Once)
			w.Put("k", V1)
			MustDo(t, a.Set(t.Context(), "k", V1))
			proxy.Refuse(true)
			proxy.Cut()
			if err := Changes[name](t.Context(), w, a, "k", V2); !errors.Is(err, cache.ErrUnconfirmed) {
				t.Fatalf("%s: %v", name, err)
			}
			reconnect(t, w, proxy, a)
			w.Holds(t, a, "k", V1)
			a.MustGetFrom(t, "k", V2, cache.TierLoader)
			MustDo(t, a.Invalidate(t.Context(), "k"))
			a.MustGet(t, "k", V2)
			AwaitIdle(t, a.Client)
			w.Holds(t, a, "k", V2)
		}
	})
	t.Run("after cancellation, until the delete is confirmed in the background", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t, Valved, ShortDegradedTTL, Once)
		w.Put("k", V1)
		WriteThrough(t, a.Cache, "k", V1)
		w.Put("k", V2)
		request := a.Unconfirmed(t, "k")
		w.Holds(t, a, "k", V1)
		for range 3 {
			a.MustGetFrom(t, "k", V2, cache.TierLoader)
		}
		request.Open()
		Eventually(t, "the delete is confirmed", func() bool { return a.Stats().UnconfirmedKeys == 0 })
		a.MustGet(t, "k", V2)
		AwaitIdle(t, a.Client)
		w.Holds(t, a, "k", V2)
	})
	t.Run("a concurrent load does not end the bypass", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t, Valved, ShortDegradedTTL, Once)
		w.Put("k", V1)
		gate, reader := w.StartHeld(t, a, "k")
		w.Put("k", V2)
		request := a.Unconfirmed(t, "k")
		gate.Open()
		Receive(t, "the reader", reader).OneOf(t, V1, V2)
		a.MustGetFrom(t, "k", V2, cache.TierLoader)
		request.Open()
		AwaitIdle(t, a.Client)
		w.Lacks(t, a, "k", V1)
		a.MustGet(t, "k", V2)
	})
	t.Run("a concurrent write does not end the bypass", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t, Valved, ShortDegradedTTL, Once)
		var request *CommandGate
		_, err := a.Update(t.Context(), "k", func(context.Context) (string, error) {
			w.Put("k", V1) // the commit
			w.Put("k", V2) // overwritten by a writer that invalidates
			request = a.Unconfirmed(t, "k")
			return V1, nil
		})
		MustDo(t, err)
		for range 3 {
			a.MustGet(t, "k", V2)
		}
		request.Open()
		AwaitIdle(t, a.Client)
		a.MustGet(t, "k", V2)
	})
	t.Run("a confirmation clears no newer pending delete", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t, Valved, ShortDegradedTTL, Once)
		WriteThrough(t, a.Cache, "k", V1)
		requests := []*CommandGate{a.Unconfirmed(t, "k"), a.Unconfirmed(t, "k")}
		w.Put("k", V2)
		requests[0].Open()
		Eventually(t, "the first delete is done", func() bool { return w.Raw(t, a, "k") == "" })
		MustDo(t, w.Instance(t).Set(t.Context(), "k", V1)) // an entry for the second delete to remove
		for n := range 100 {
			MustDo(t, a.Invalidate(t.Context(), fmt.Sprint(n))) // the first delete has long completed
		}
		a.MustGetFrom(t, "k", V2, cache.TierLoader)
		requests[1].Open()
		Eventually(t, "the second delete is confirmed", func() bool { return a.Stats().UnconfirmedKeys == 0 })
		a.MustGet(t, "k", V2)
		AwaitIdle(t, a.Client)
		w.Holds(t, a, "k", V2)
	})
}
