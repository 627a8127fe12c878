package cache_test

import (
	"context"
	"errors"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestRetry_DoesNotSettleANewerDelete(t *testing.T) {
	redistest.Slow(t)
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorld(t)
		a := w.instance(t, valved, shortDegradedTTL)
		w.warmUp(t, a)
		mustDo(t, a.Set(t.Context(), "k", v1))
		w.put("k", v2)
		first := a.unconfirmed(t, "k")
		retry := a.valve.before(t, a.deleteOf(t, "k"))
		retry.await(t, "the retry")
		second := a.unconfirmed(t, "k")
		next := a.valve.before(t, a.deleteOf(t, "k"))
		retry.open()
		eventually(t, "the retry is confirmed", func() bool { return a.Stats().Retried == 1 })
		mustDo(t, w.instance(t).Set(t.Context(), "k", v1)) // an entry for the second delete to remove
		if n := a.Stats().UnconfirmedKeys; n != 1 {
			t.Errorf("%d keys are pending, want 1", n)
		}
		for range 3 {
			a.mustGetFrom(t, "k", v2, cache.TierLoader)
		}
		next.await(t, "the next retry")
		next.open()
		a.awaitSettled(t)
		w.lacks(t, a, "k", v1)
		a.mustGet(t, "k", v2)
		first.open()
		second.open()
		a.client.Idle(t)
		a.mustGet(t, "k", v2)
		awaitRetries(t, 0)
	})
}

func TestRetry_ConcurrentWithAConfirmedSet(t *testing.T) {
	redistest.Slow(t)
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorld(t)
		a, b := w.instance(t, valved), w.instance(t)
		w.warmUp(t, a)
		mustDo(t, a.Set(t.Context(), "k", v1))
		w.put("k", v2)
		first := a.unconfirmed(t, "k")
		retry := a.valve.before(t, a.deleteOf(t, "k"))
		retry.await(t, "the retry")
		w.put("k", v3)
		mustDo(t, a.Set(t.Context(), "k", v3))
		if n := a.Stats().UnconfirmedKeys; n != 0 {
			t.Errorf("%d keys are pending after a confirmed Set", n)
		}
		a.mustGetFrom(t, "k", v3, cache.TierLocal)
		b.mustGetFrom(t, "k", v3, cache.TierRedis)
		retry.open()
		first.open()
		awaitRetries(t, 0)
		a.client.Idle(t)
		a.mustGet(t, "k", v3)
		a.client.DropLocal()
		b.client.DropLocal()
		a.mustGet(t, "k", v3)
		b.mustGet(t, "k", v3)
		if n := a.Stats().UnconfirmedKeys; n != 0 {
			t.Errorf("%d keys are pending in the end", n)
		}
		w.lacks(t, a, "k", v1)
	})
}

// When the pending deletes overflow, the whole cache bypasses Redis until an InvalidateAll is confirmed.
func TestRetry_OverflowInvalidatesTheWholeCache(t *testing.T) {
	w := newWorld(t)
	a, proxy, disconnect := w.cutOff(t)
	const remembered = 1200
	a.Remember(remembered)
	b := w.instance(t)
	mustDo(t, b.Set(t.Context(), "other", v1))
	w.put("other", v2)
	a.mustGetFrom(t, "other", v1, cache.TierRedis)
	disconnect()
	isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), bulk("key", remembered+3)...))
	if s := a.Stats(); s.UnconfirmedKeys != 0 || s.Overflowed != 1 || s.Unconfirmed != remembered+3 || !s.Bypassed {
		t.Errorf("%d keys are pending, with %d overflows, of %d, bypassed: %v; want all keys bypassed", s.UnconfirmedKeys, s.Overflowed, s.Unconfirmed, s.Bypassed)
	}
	a.client.DropLocal()
	if r, err := a.GetResult(t.Context(), "other"); r.Value != v2 || r.Why != cache.WhyBypassed || err != nil {
		t.Errorf("%+v, %v; want %s, bypassing Redis", r, err, v2)
	}
	b.client.DropLocal()
	b.mustGetFrom(t, "other", v1, cache.TierRedis)
	proxy.Refuse(false)
	eventually(t, "nothing is pending", func() bool { return !a.Stats().Bypassed })
	awaitRetries(t, 0)
	if n := a.Stats().Retried; n != 1 {
		t.Errorf("%d deletes were retried, want one for all", n)
	}
	a.client.DropLocal()
	a.mustGetFrom(t, "other", v2, cache.TierLoader)
	a.client.Idle(t)
	b.client.MissAnything() // it has no bus
	b.mustGetFrom(t, "other", v2, cache.TierRedis)
}

// Close must not spin while it waits for a writer, even with pending deletes.
func TestClose_DoesNotSpinWhileWaiting(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	a, _, disconnect := w.cutOff(t, once)
	gate := newGate(t)
	written := start(func() (string, error) {
		return a.Update(t.Context(), "written", func(context.Context) (string, error) { return v1, gate.pass(context.Background()) })
	})
	gate.await(t, "the writer")
	disconnect()
	isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
	closed := start(func() (string, error) { return "", a.client.Close() })
	eventually(t, "Close has begun", func() bool {
		_, err := a.Get(t.Context(), "k")
		return errors.Is(err, cache.ErrClosed)
	})
	before := goroutinesCreated()
	redistest.Within(100*time.Millisecond, func() bool { return false }) // no event is expected, so wait for a fixed time
	if n := goroutinesCreated() - before; n > 100 {
		t.Errorf("%d goroutines were started meanwhile", n)
	}
	gate.open()
	receive(t, "the writer", written)
	isUnconfirmed(t, "Close", receive(t, "Close", closed).err)
}

// goroutinesCreated returns the number of goroutines started so far.
func goroutinesCreated() uint64 {
	sample := []metrics.Sample{{Name: "/sched/goroutines-created:goroutines"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// A hung writer must not use up the time that Close has for pending deletes.
func TestClose_RetriesPendingDeletesDespiteAHungWriter(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w, gate := newWorld(t), newGate(t)
	a, proxy, disconnect := w.cutOff(t, once, func(s *setup) {
		s.config.ReadBudget, s.config.WriteBudget = 100*time.Millisecond, 500*time.Millisecond
	})
	mustDo(t, w.instance(t).Set(t.Context(), "k", v1))
	written := start(func() (string, error) {
		return a.Update(t.Context(), "written", func(context.Context) (string, error) { return v1, gate.pass(context.Background()) })
	})
	gate.await(t, "the writer")
	disconnect()
	isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
	proxy.Refuse(false)
	w.holds(t, a, "k", v1)
	if err := a.client.Close(); err == nil || errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("Close: %v; want an error about only the writer", err)
	}
	w.lacks(t, a, "k", v1)
	gate.open()
	receive(t, "the writer", written)
}

// A rejected publish is not retried, since it would fail again.
func TestRetry_StopsWhenPublishIsDenied(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorldOn(t, redistest.Start(t))
		mustDo(t, w.server.Admin().Do(t.Context(), "acl", "setuser", "mute", "on", ">x", "~*", "+@all", "resetchannels").Err())
		s := setup{config: cache.Config{Namespace: w.namespace, ReadBudget: patience, WriteBudget: patience}, loader: w.load}
		valved(&s)
		withHeartbeat(slowHeartbeat)(&s)
		mute := openInstance(t, w.server.Client(t, func(o *redis.Options) { o.Username, o.Password = "mute", "x" }), s)
		t.Cleanup(func() { mustDo(t, mute.client.Close()) })
		w.put("k", v1)
		mute.mustGet(t, "k", v1)
		mute.client.Idle(t)
		w.holds(t, mute, "k", v1)
		w.put("k", v2)
		request := mute.unconfirmed(t, "k")
		mute.awaitSettled(t)
		w.lacks(t, mute, "k", v1)
		mute.mustGet(t, "k", v2)
		if s := mute.Stats(); s.Retried != 1 || s.Unpublished == 0 {
			t.Errorf("%d deletes were retried, %d messages refused; want 1 and some", s.Retried, s.Unpublished)
		}
		request.open()
		awaitRetries(t, 0)
	})
}

// An open circuit breaker stops reads, but must not discard deletes. They are always sent.
func TestInvalidate_IgnoresTheCircuitBreaker(t *testing.T) {
	w := newWorld(t)
	a, proxy, disconnect := w.cutOff(t, once, longDegradedTTL)
	mustDo(t, a.Set(t.Context(), "k", v1))
	mustDo(t, a.Set(t.Context(), "pending", v1))
	disconnect()
	isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "pending"))
	eventually(t, "an open breaker", func() bool {
		a.client.DropLocal()
		_, err := a.Get(t.Context(), "other")
		return errors.Is(err, cache.ErrNotFound) && a.client.Stats().OpenBreakers == 1
	})
	proxy.Refuse(false)
	if err := a.Invalidate(t.Context(), "k"); err != nil {
		t.Errorf("Invalidate while no reads are sent: %v", err)
	}
	if err := a.client.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
	w.lacks(t, a, "k", v1)
	w.lacks(t, a, "pending", v1)
}
