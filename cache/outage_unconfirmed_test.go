package cache_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestRule6_OnlyANilReplyIsAMiss(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	t.Run("a miss is no error", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t)
		w.put("k", v1)
		a.mustGet(t, "k", v1)
		if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
			t.Errorf("a row that is not there: %v", err)
		}
		a.client.Idle(t)
		if s := a.Stats(); a.redisErrors() != 0 || s.Misses != 2 {
			t.Errorf("%d misses, errors %v; want 2 and none", s.Misses, a.client.Stats().RedisErrors)
		}
	})
	t.Run("no lease without read permission", func(t *testing.T) {
		server := redistest.Start(t)
		mustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "blind", "on", ">x", "~*", "&*", "+@all").Err())
		w := newWorldOn(t, server)
		a := openInstance(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "blind", "x" }),
			setup{config: cache.Config{Namespace: w.namespace, ReadBudget: patience, WriteBudget: patience}, policy: cache.Policy{TTL: time.Minute}, loader: w.load})
		t.Cleanup(func() { mustDo(t, a.client.Close()) })
		w.put("k", v1)
		w.put("other", v2)
		a.mustGet(t, "other", v2)
		mustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "blind", "-get", "-mget").Err())
		if r, err := a.GetResult(t.Context(), "k"); r.Value != v1 || r.Why != cache.WhyRedis || err != nil {
			t.Errorf("%+v, %v; want it from the loader, since Redis refused", r, err)
		}
		a.client.Idle(t)
		w.lacks(t, a, "k", v1)
	})
	// The cache enforces its budget with a clone of a *redis.Client, and by abandoning the calls of other
	// clients.
	for kind, hidden := range map[string]bool{"a *redis.Client": false, "another kind of client": true} {
		t.Run("a Redis that hangs costs its budget, "+kind, func(t *testing.T) {
			const budget = 50 * time.Millisecond
			w := newWorldOn(t, redistest.Start(t))
			a := w.instance(t, shortDegradedTTL, func(s *setup) { s.config.ReadBudget, s.config.WriteBudget, s.wrapped = budget, budget, hidden })
			w.put("k", v1)
			mustDo(t, a.rdb.Ping(t.Context()).Err())
			a.client.Idle(t) // the background calls of Open also count toward the breaker
			w.server.Pause(t)
			for n := range 4 {
				began := time.Now()
				r, err := a.GetResult(t.Context(), "k")
				if r.Value != v1 || r.Tier != cache.TierLoader || r.Why != cache.WhyRedis || err != nil {
					t.Errorf("%+v, %v", r, err)
				}
				// The Redis client's own timeouts would take 15 s.
				if took := time.Since(began); took > 2*time.Second {
					t.Errorf("Get %d took %v with a budget of %v", n, took, budget)
				}
			}
			began := time.Now()
			if m, err := a.GetMany(t.Context(), []string{"k", "none"}); len(m) != 1 || m["k"] != v1 || err != nil {
				t.Errorf("GetMany = %v, %v", m, err)
			}
			if err := a.Invalidate(t.Context(), "k"); !errors.Is(err, cache.ErrUnconfirmed) {
				t.Errorf("Invalidate: %v", err)
			}
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("a batch and a delete took %v with budgets of %v", took, budget)
			}
			if n := a.client.Stats().RedisErrors["timeout"]; n < 6 {
				t.Errorf("%d timeouts counted: %v", n, a.client.Stats().RedisErrors)
			}
			w.server.Resume(t)
		})
	}
	t.Run("a row that exists is never reported missing", func(t *testing.T) {
		w := newWorld(t)
		proxy := redistest.NewProxy(t, w.server.Addr())
		a := w.instance(t, through(proxy))
		w.put("k", v1)
		proxy.Refuse(true)
		proxy.Cut()
		a.mustGetFrom(t, "k", v1, cache.TierLoader)
		proxy.Refuse(false)
		eventually(t, "Redis is used again", func() bool {
			a.mustGet(t, "k", v1)
			a.client.Idle(t)
			return a.Stats().Fills > 0
		})
		w.holds(t, a, "k", v1)
	})
	t.Run("cancellation is not a Redis error", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t)
		a.client.Idle(t)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := a.Get(ctx, "k"); !errors.Is(err, context.Canceled) {
			t.Errorf("Get with a context that has ended: %v", err)
		}
		a.client.Idle(t)
		if n := a.redisErrors(); n != 0 {
			t.Errorf("%d errors counted: %v", n, a.client.Stats().RedisErrors)
		}
	})
}

// unconfirmedDelete returns an instance whose Invalidate of "k" did not reach Redis. Redis has v1, and the
// source v2.
func unconfirmedDelete(t *testing.T, w *world) (*redistest.Proxy, *instance) {
	t.Helper()
	proxy := redistest.NewProxy(t, w.server.Addr())
	a := w.instance(t, through(proxy), shortDegradedTTL, once)
	w.put("k", v1)
	a.mustGet(t, "k", v1)
	a.client.Idle(t)
	w.holds(t, a, "k", v1)
	a.mustGetFrom(t, "k", v1, cache.TierLocal)
	w.put("k", v2)
	proxy.Refuse(true)
	proxy.Cut()
	err := a.Invalidate(t.Context(), "k")
	var failed *cache.KeyErrors[string]
	if !errors.Is(err, cache.ErrUnconfirmed) || !errors.As(err, &failed) || len(failed.ByKey) != 1 || failed.ByKey["k"] == nil {
		t.Fatalf("Invalidate: %v; want ErrUnconfirmed for the key", err)
	}
	return proxy, a
}

// unconfirmed cancels an Invalidate while its delete is held. The delete continues when the gate is opened.
func (i *instance) unconfirmed(t *testing.T, key string) *commandGate {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	request := i.valve.before(t, i.deleteOf(t, key))
	invalidated := i.startInvalidate(ctx, key)
	request.await(t, "the delete")
	cancel()
	if got := receive(t, "Invalidate", invalidated); !errors.Is(got.err, cache.ErrUnconfirmed) || !errors.Is(got.err, context.Canceled) {
		t.Errorf("Invalidate: %v; want ErrUnconfirmed and the context's error", got.err)
	}
	return request
}

// reconnect makes Redis reachable again, and waits until it serves another key.
func reconnect(t *testing.T, w *world, proxy *redistest.Proxy, i *instance) {
	t.Helper()
	proxy.Refuse(false)
	w.put("other", v1)
	eventually(t, "Redis is used again", func() bool {
		i.client.DropLocal()
		r, err := i.GetResult(t.Context(), "other")
		i.client.Idle(t)
		return err == nil && r.Tier == cache.TierRedis
	})
}

func TestRule7_UnconfirmedDeleteBypassesRedisForItsKey(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	t.Run("until a later one is confirmed", func(t *testing.T) {
		for name, confirm := range changes {
			t.Run(name, func(t *testing.T) {
				w := newWorld(t)
				proxy, a := unconfirmedDelete(t, w)
				a.mustGetFrom(t, "k", v2, cache.TierLoader) // the local entry was dropped regardless
				reconnect(t, w, proxy, a)
				w.holds(t, a, "k", v1) // precondition
				for range 3 {
					r, err := a.GetResult(t.Context(), "k")
					if r.Value != v2 || r.Tier != cache.TierLoader || r.Why != cache.WhyBypassed || err != nil {
						t.Errorf("%+v, %v", r, err)
					}
					if m, err := a.GetMany(t.Context(), []string{"k", "other"}); m["k"] != v2 || m["other"] != v1 || err != nil {
						t.Errorf("GetMany = %v, %v", m, err)
					}
				}
				if n := a.Stats().UnconfirmedKeys; n != 1 {
					t.Errorf("%d keys are bypassed, want 1", n)
				}
				mustDo(t, confirm(t.Context(), w, a, "k", v3))
				if n := a.Stats().UnconfirmedKeys; n != 0 {
					t.Errorf("%d keys are bypassed after a confirmation", n)
				}
				a.mustGet(t, "k", v3)
				a.client.Idle(t)
				w.holds(t, a, "k", v3)
				a.mustGetFrom(t, "k", v3, cache.TierLocal)
				w.lacks(t, a, "k", v1)
			})
		}
	})
	t.Run("a failed Update or Set is treated alike", func(t *testing.T) {
		for _, name := range []string{"Update", "Set"} {
			w := newWorld(t)
			proxy := redistest.NewProxy(t, w.server.Addr())
			a := w.instance(t, through(proxy), once)
			w.put("k", v1)
			mustDo(t, a.Set(t.Context(), "k", v1))
			proxy.Refuse(true)
			proxy.Cut()
			if err := changes[name](t.Context(), w, a, "k", v2); !errors.Is(err, cache.ErrUnconfirmed) {
				t.Fatalf("%s: %v", name, err)
			}
			reconnect(t, w, proxy, a)
			w.holds(t, a, "k", v1)
			a.mustGetFrom(t, "k", v2, cache.TierLoader)
			mustDo(t, a.Invalidate(t.Context(), "k"))
			a.mustGet(t, "k", v2)
			a.client.Idle(t)
			w.holds(t, a, "k", v2)
		}
	})
	t.Run("after cancellation, until the delete is confirmed in the background", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t, valved, shortDegradedTTL, once)
		w.put("k", v1)
		mustDo(t, a.Set(t.Context(), "k", v1))
		w.put("k", v2)
		request := a.unconfirmed(t, "k")
		w.holds(t, a, "k", v1)
		for range 3 {
			a.mustGetFrom(t, "k", v2, cache.TierLoader)
		}
		request.open()
		eventually(t, "the delete is confirmed", func() bool { return a.Stats().UnconfirmedKeys == 0 })
		a.mustGet(t, "k", v2)
		a.client.Idle(t)
		w.holds(t, a, "k", v2)
	})
	t.Run("a concurrent load does not end the bypass", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t, valved, shortDegradedTTL, once)
		w.put("k", v1)
		gate, reader := w.startHeld(t, a, "k")
		w.put("k", v2)
		request := a.unconfirmed(t, "k")
		gate.open()
		receive(t, "the reader", reader).oneOf(t, v1, v2)
		a.mustGetFrom(t, "k", v2, cache.TierLoader)
		request.open()
		a.client.Idle(t)
		w.lacks(t, a, "k", v1)
		a.mustGet(t, "k", v2)
	})
	t.Run("a concurrent write does not end the bypass", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t, valved, shortDegradedTTL, once)
		var request *commandGate
		_, err := a.Update(t.Context(), "k", func(context.Context) (string, error) {
			w.put("k", v1) // the commit
			w.put("k", v2) // overwritten by a writer that invalidates
			request = a.unconfirmed(t, "k")
			return v1, nil
		})
		mustDo(t, err)
		for range 3 {
			a.mustGet(t, "k", v2)
		}
		request.open()
		a.client.Idle(t)
		a.mustGet(t, "k", v2)
	})
	t.Run("a confirmation clears no newer pending delete", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t, valved, shortDegradedTTL, once)
		mustDo(t, a.Set(t.Context(), "k", v1))
		requests := []*commandGate{a.unconfirmed(t, "k"), a.unconfirmed(t, "k")}
		w.put("k", v2)
		requests[0].open()
		eventually(t, "the first delete is done", func() bool { return w.raw(t, a, "k") == "" })
		mustDo(t, w.instance(t).Set(t.Context(), "k", v1)) // an entry for the second delete to remove
		for n := range 100 {
			mustDo(t, a.Invalidate(t.Context(), fmt.Sprint(n))) // the first delete has long completed
		}
		a.mustGetFrom(t, "k", v2, cache.TierLoader)
		requests[1].open()
		eventually(t, "the second delete is confirmed", func() bool { return a.Stats().UnconfirmedKeys == 0 })
		a.mustGet(t, "k", v2)
		a.client.Idle(t)
		w.holds(t, a, "k", v2)
	})
}
