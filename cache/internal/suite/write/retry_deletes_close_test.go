package write

import (
	"context"
	"errors"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestRetry_DoesNotSettleANewerDelete(t *testing.T) {
	redistest.Slow(t)
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		w := NewWorld(t)
		a := w.Instance(t, valved, ShortDegradedTTL)
		w.WarmUp(t, a)
		WriteThrough(t, a.Cache, "k", V1)
		w.Put("k", V2)
		first := a.Unconfirmed(t, "k")
		retry := a.Valve.Before(t, a.DeleteOf(t, "k"))
		retry.Await(t, "the retry")
		second := a.Unconfirmed(t, "k")
		next := a.Valve.Before(t, a.DeleteOf(t, "k"))
		retry.Open()
		Eventually(t, "the retry is confirmed", func() bool { return a.Stats().Retried == 1 })
		MustDo(t, w.Instance(t).Set(t.Context(), "k", V1)) // an entry for the second delete to remove
		if n := a.Stats().UnconfirmedKeys; n != 1 {
			t.Errorf("%d keys are pending, want 1", n)
		}
		for range 3 {
			a.MustGetFrom(t, "k", V2, cache.TierLoader)
		}
		next.Await(t, "the next retry")
		next.Open()
		awaitSettled(t, a)
		w.Lacks(t, a, "k", V1)
		a.MustGet(t, "k", V2)
		first.Open()
		second.Open()
		AwaitIdle(t, a.Client)
		a.MustGet(t, "k", V2)
		AwaitRetries(t, 0)
	})
}

func TestRetry_ConcurrentWithAConfirmedSet(t *testing.T) {
	redistest.Slow(t)
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		w := NewWorld(t)
		a, b := w.Instance(t, valved), w.Instance(t)
		w.WarmUp(t, a)
		MustDo(t, a.Set(t.Context(), "k", V1))
		w.Put("k", V2)
		first := a.Unconfirmed(t, "k")
		retry := a.Valve.Before(t, a.DeleteOf(t, "k"))
		retry.Await(t, "the retry")
		w.Put("k", V3)
		MustDo(t, a.Set(t.Context(), "k", V3))
		if n := a.Stats().UnconfirmedKeys; n != 0 {
			t.Errorf("%d keys are pending after a confirmed Set", n)
		}
		a.MustGetFrom(t, "k", V3, cache.TierLocal)
		b.MustGetFrom(t, "k", V3, cache.TierRedis)
		retry.Open()
		first.Open()
		AwaitRetries(t, 0)
		AwaitIdle(t, a.Client)
		a.MustGet(t, "k", V3)
		DropLocal(a.Client)
		DropLocal(b.Client)
		a.MustGet(t, "k", V3)
		b.MustGet(t, "k", V3)
		if n := a.Stats().UnconfirmedKeys; n != 0 {
			t.Errorf("%d keys are pending in the end", n)
		}
		w.Lacks(t, a, "k", V1)
	})
}

// When the pending deletes overflow, the whole cache bypasses Redis until an InvalidateAll is confirmed.
func TestRetry_OverflowInvalidatesTheWholeCache(t *testing.T) {
	w := NewWorld(t)
	a, proxy, disconnect := w.CutOff(t)
	const remembered = 1200
	Remember(a.Cache, remembered)
	b := w.Instance(t)
	MustDo(t, b.Set(t.Context(), "other", V1))
	w.Put("other", V2)
	a.MustGetFrom(t, "other", V1, cache.TierRedis)
	disconnect()
	IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), Bulk("key", remembered+3)...))
	if s := a.Stats(); s.UnconfirmedKeys != 0 || s.Overflowed != 1 || s.Unconfirmed != remembered+3 || !s.Bypassed {
		t.Errorf("%d keys are pending, with %d overflows, of %d, bypassed: %v; want all keys bypassed", s.UnconfirmedKeys, s.Overflowed, s.Unconfirmed, s.Bypassed)
	}
	DropLocal(a.Client)
	if r, err := a.GetResult(t.Context(), "other"); r.Value != V2 || r.Why != cache.WhyBypassed || err != nil {
		t.Errorf("%+v, %v; want %s, bypassing Redis", r, err, V2)
	}
	DropLocal(b.Client)
	b.MustGetFrom(t, "other", V1, cache.TierRedis)
	proxy.Refuse(false)
	Eventually(t, "nothing is pending", func() bool { return !a.Stats().Bypassed })
	AwaitRetries(t, 0)
	if n := a.Stats().Retried; n != 1 {
		t.Errorf("%d deletes were retried, want one for all", n)
	}
	DropLocal(a.Client)
	a.MustGetFrom(t, "other", V2, cache.TierLoader)
	AwaitIdle(t, a.Client)
	MissAnything(b.Client) // it has no bus
	b.MustGetFrom(t, "other", V2, cache.TierRedis)
}

// Close must not spin while it waits for a writer, even with pending deletes.
func TestClose_DoesNotSpinWhileWaiting(t *testing.T) {
	redistest.Slow(t)
	w := NewWorld(t)
	a, _, disconnect := w.CutOff(t, Once)
	gate := NewGate(t)
	written := Start(func() (string, error) {
		return a.Update(t.Context(), "written", func(context.Context) (string, error) { return V1, gate.Pass(context.Background()) })
	})
	gate.Await(t, "the writer")
	disconnect()
	IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
	closed := Start(func() (string, error) { return "", a.Client.Close() })
	Eventually(t, "Close has begun", func() bool {
		_, err := a.Get(t.Context(), "k")
		return errors.Is(err, cache.ErrClosed)
	})
	before := goroutinesCreated()
	redistest.Within(100*time.Millisecond, func() bool { return false }) // no event is expected, so wait for a fixed time
	if n := goroutinesCreated() - before; n > 100 {
		t.Errorf("%d goroutines were started meanwhile", n)
	}
	gate.Open()
	Receive(t, "the writer", written)
	IsUnconfirmed(t, "Close", Receive(t, "Close", closed).Err)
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
	w, gate := NewWorld(t), NewGate(t)
	a, proxy, disconnect := w.CutOff(t, Once, func(s *Setup) {
		s.Config.ReadBudget, s.Config.WriteBudget = 100*time.Millisecond, 500*time.Millisecond
	})
	MustDo(t, w.Instance(t).Set(t.Context(), "k", V1))
	written := Start(func() (string, error) {
		return a.Update(t.Context(), "written", func(context.Context) (string, error) { return V1, gate.Pass(context.Background()) })
	})
	gate.Await(t, "the writer")
	disconnect()
	IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
	proxy.Refuse(false)
	w.Holds(t, a, "k", V1)
	if err := a.Client.Close(); err == nil || errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("Close: %v; want an error about only the writer", err)
	}
	w.Lacks(t, a, "k", V1)
	gate.Open()
	Receive(t, "the writer", written)
}

// A rejected publish is not retried, since it would fail again.
func TestRetry_StopsWhenPublishIsDenied(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		w := NewWorldOn(t, redistest.Start(t))
		MustDo(t, w.Server.Admin().Do(t.Context(), "acl", "setuser", "mute", "on", ">x", "~*", "+@all", "resetchannels").Err())
		s := Setup{Config: cache.Config{Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience}, Loader: w.Load}
		valved(&s)
		WithHeartbeat(SlowHeartbeat)(&s)
		mute := OpenInstance(t, w.Server.Client(t, func(o *redis.Options) { o.Username, o.Password = "mute", "x" }), s)
		t.Cleanup(func() { MustDo(t, mute.Client.Close()) })
		w.Put("k", V1)
		mute.MustGet(t, "k", V1)
		AwaitIdle(t, mute.Client)
		w.Holds(t, mute, "k", V1)
		w.Put("k", V2)
		request := mute.Unconfirmed(t, "k")
		awaitSettled(t, mute)
		w.Lacks(t, mute, "k", V1)
		mute.MustGet(t, "k", V2)
		if s := mute.Stats(); s.Retried != 1 || s.Unpublished == 0 {
			t.Errorf("%d deletes were retried, %d messages refused; want 1 and some", s.Retried, s.Unpublished)
		}
		request.Open()
		AwaitRetries(t, 0)
	})
}

// An open circuit breaker delays deletes, but must not discard them. Close sends them regardless.
func TestClose_IgnoresTheCircuitBreaker(t *testing.T) {
	w := NewWorld(t)
	a, proxy, disconnect := w.CutOff(t, Once, LongDegradedTTL)
	MustDo(t, a.Set(t.Context(), "k", V1))
	MustDo(t, a.Set(t.Context(), "pending", V1))
	disconnect()
	IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "pending"))
	Eventually(t, "an open breaker", func() bool {
		DropLocal(a.Client)
		_, err := a.Get(t.Context(), "other")
		return errors.Is(err, cache.ErrNotFound) && a.Client.Stats().OpenBreakers == 1
	})
	IsUnconfirmed(t, "Invalidate with an open breaker", a.Invalidate(t.Context(), "k"))
	proxy.Refuse(false)
	if err := a.Client.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
	w.Lacks(t, a, "k", V1)
	w.Lacks(t, a, "pending", V1)
}

// A cache can have unconfirmed deletes after its own Close: those that it could not deliver then, and those of calls that
// began earlier. The client must still deliver them, or report their loss.
func TestClose_CoversTheDeletesOfClosedCaches(t *testing.T) {
	redistest.Slow(t)
	// Each function closes the cache and cuts its connections, and returns the error of the delete of "k".
	for name, invalidate := range map[string]func(t *testing.T, a *Instance, disconnect func()) error{
		"a transaction": func(t *testing.T, a *Instance, disconnect func()) error {
			ctx, finish := cache.InTx(t.Context())
			MustDo(t, a.Invalidate(ctx, "k"))
			MustDo(t, a.Cache.Close())
			disconnect()
			return finish()
		},
		"an Update": func(t *testing.T, a *Instance, disconnect func()) error {
			_, err := a.Update(t.Context(), "k", func(context.Context) (string, error) {
				MustDo(t, a.Cache.Close())
				disconnect()
				return V2, nil
			})
			return err
		},
		"an earlier Invalidate": func(t *testing.T, a *Instance, disconnect func()) error {
			disconnect()
			IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
			return a.Cache.Close()
		},
		"an earlier InvalidateAll": func(t *testing.T, a *Instance, disconnect func()) error {
			disconnect()
			IsUnconfirmed(t, "InvalidateAll", a.InvalidateAll(t.Context()))
			return a.Cache.Close()
		},
	} {
		t.Run(name+" and Redis returns", func(t *testing.T) {
			w := NewWorld(t)
			a, proxy, disconnect := w.CutOff(t, Once)
			MustDo(t, a.Set(t.Context(), "k", V1))
			w.Put("k", V2)
			IsUnconfirmed(t, name, invalidate(t, a, disconnect))
			proxy.Refuse(false)
			MustDo(t, a.Client.Close())
			w.Instance(t).MustGet(t, "k", V2)
		})
		t.Run(name+" and Redis stays down", func(t *testing.T) {
			w := NewWorld(t)
			a, _, disconnect := w.CutOff(t, Once)
			MustDo(t, a.Set(t.Context(), "k", V1))
			IsUnconfirmed(t, name, invalidate(t, a, disconnect))
			IsUnconfirmed(t, "Close", a.Client.Close())
		})
	}
}
