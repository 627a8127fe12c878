package write

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// awaitSettled waits until no delete is pending.
func awaitSettled(t testing.TB, i *Instance) {
	t.Helper()
	Eventually(t, "Redis has confirmed all deletes", func() bool { return i.Stats().UnconfirmedKeys == 0 })
}

// If Redis is down when a row changes, it can return with the old value. The caller gets ErrUnconfirmed
// instead of success, the delete is retried, and until then this process bypasses Redis for the key.
func TestRetry_MissedDeleteSucceedsAfterRecovery(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	quick := func(s *Setup) { s.Redis.DialerRetries = 1; ShortBudgets(s) }
	a, b := w.Instance(t, WithHeartbeat(FastHeartbeat), quick), w.Instance(t, WithHeartbeat(FastHeartbeat), quick)
	w.Put("k", V1)
	for _, i := range []*Instance{a, b} {
		i.AwaitLive(t)
		i.AwaitLocal(t, "k", V1)
	}
	AwaitIdle(t, a.Client)
	w.Holds(t, a, "k", V1)
	MustDo(t, w.Server.Admin().Save(t.Context()).Err())
	w.Server.Kill(t)
	b.AwaitBusDown(t)

	w.Put("k", V2)
	IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
	for range 3 {
		a.MustGet(t, "k", V2)
	}
	if n := a.Stats().UnconfirmedKeys; n != 1 {
		t.Errorf("%d keys are pending, want 1", n)
	}
	w.Server.StartAgain(t)
	c := w.Instance(t, WithHeartbeat(FastHeartbeat), quick)
	_, _ = b.Get(t.Context(), "k") // either value is valid, since b and c have not been notified
	_, _ = c.Get(t.Context(), "k")
	Eventually(t, "Redis has confirmed the delete", func() bool {
		a.MustGet(t, "k", V2)
		return a.Stats().UnconfirmedKeys == 0
	})
	for _, i := range []*Instance{a, b, c} {
		i.AwaitValue(t, "k", V2)
	}
	w.Lacks(t, a, "k", V1)
	for _, i := range []*Instance{a, b, c} {
		i.AwaitLive(t)
		i.MustGet(t, "k", V2)
	}
	if s := a.Stats(); s.Retried != 1 || s.Unconfirmed != 1 {
		t.Errorf("%d deletes were retried of %d, want 1 of 1", s.Retried, s.Unconfirmed)
	}
}

func TestClose_RetriesPendingDeletes(t *testing.T) {
	redistest.Slow(t)
	t.Run("Redis is back, from its dump", func(t *testing.T) {
		w := NewWorldOn(t, redistest.Start(t))
		a := w.Instance(t, Once, ShortBudgets, func(s *Setup) { s.Redis.DialerRetries = 1 })
		MustDo(t, a.Set(t.Context(), "k", V1))
		MustDo(t, w.Server.Admin().Save(t.Context()).Err())
		w.Server.Kill(t)
		IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
		w.Server.StartAgain(t)
		w.Holds(t, a, "k", V1) // only the retry can remove it
		if err := a.Client.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
		w.Lacks(t, a, "k", V1)
		if s := a.Stats(); s.UnconfirmedKeys != 0 || s.Retried != 1 {
			t.Errorf("%d keys are pending after Close, %d deletes were retried; want none and 1", s.UnconfirmedKeys, s.Retried)
		}
	})
	t.Run("of all caches of the client", func(t *testing.T) {
		w := NewWorld(t)
		a, proxy, disconnect := w.CutOff(t, Once)
		more := MustNew(t, a.Client, "more", w.Load, cache.Policy{TTL: time.Hour})
		MustDo(t, a.Set(t.Context(), "k", V1))
		MustDo(t, more.Set(t.Context(), "k", V1))
		disconnect()
		IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
		IsUnconfirmed(t, "Invalidate", more.Invalidate(t.Context(), "k"))
		proxy.Refuse(false)
		if err := a.Client.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
		if n := Existing(t, a.PhysicalKey(t, "k"), PhysicalKey(t, more, "k")); n != 0 {
			t.Errorf("Redis holds %d keys after Close", n)
		}
	})
	t.Run("Redis stays down", func(t *testing.T) {
		for _, change := range []func(*Setup){Once, func(*Setup) {}} {
			w := NewWorld(t)
			a, _, disconnect := w.CutOff(t, change)
			MustDo(t, a.Set(t.Context(), "k", V1))
			disconnect()
			IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k", "l", "m"))
			err := a.Client.Close()
			if IsUnconfirmed(t, "Close", err); !strings.Contains(err.Error(), " 3 deletes are lost") {
				t.Errorf("Close returned %q for 3 keys", err)
			}
			if again := a.Client.Close(); again == nil || again.Error() != err.Error() {
				t.Errorf("Close once more: %v", again)
			}
			w.Holds(t, a, "k", V1)
			AwaitRetries(t, 0)
		}
	})
}

func TestRetry_LargeDeleteIsRetriedInParts(t *testing.T) {
	w := NewWorld(t)
	a, proxy, disconnect := w.CutOff(t)
	keys, rows, physical := Bulk("key", 1200), map[string]string{}, []string(nil)
	for _, key := range keys {
		rows[key] = V1
		physical = append(physical, a.PhysicalKey(t, key))
	}
	MustDo(t, a.SetMany(t.Context(), rows))
	disconnect()
	IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), keys...))
	if s := a.Stats(); s.UnconfirmedKeys != len(keys) || int(s.Unconfirmed) != len(keys) || s.Retried != 0 {
		t.Errorf("%d keys are pending, %d were counted, %d retried; want %d, and none retried", s.UnconfirmedKeys, s.Unconfirmed, s.Retried, len(keys))
	}
	if n := Existing(t, physical...); n != len(keys) {
		t.Fatalf("Redis holds %d keys, want all", n)
	}
	before := a.Client.Stats().RoundTrips
	proxy.Refuse(false)
	awaitSettled(t, a)
	if n := Existing(t, physical...); n != 0 {
		t.Errorf("Redis still holds %d keys", n)
	}
	if s := a.Stats(); int(s.Retried) != len(keys) || s.Overflowed != 0 {
		t.Errorf("%d deletes were retried, %d found no room; want %d and none", s.Retried, s.Overflowed, len(keys))
	}
	if n := a.Client.Stats().RoundTrips - before; n < 3 {
		t.Errorf("%d keys were deleted in %d round trips", len(keys), n)
	}
}

func TestRetry_GoroutineRunsOnlyWhileDeletesArePending(t *testing.T) {
	redistest.Slow(t)
	w := NewWorld(t)
	a, proxy, disconnect := w.CutOff(t)
	AwaitRetries(t, 0)
	MustDo(t, a.Invalidate(t.Context(), "k"))
	if n := Retries(); n != 0 {
		t.Errorf("%d goroutines retry confirmed deletes", n)
	}
	for round := range 2 {
		disconnect()
		for _, key := range []string{"k", "l", "k", "m"} {
			IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), key))
		}
		if n := Retries(); n != 1 {
			t.Errorf("round %d: %d retry goroutines, want 1", round, n)
		}
		proxy.Refuse(false)
		awaitSettled(t, a)
		AwaitRetries(t, 0)
		// A retry that began before the last Invalidate of "k" is repeated.
		if n := int(a.Stats().Retried); n < 3*(round+1) || n > 4*(round+1) {
			t.Errorf("round %d: %d deletes were retried, want 3 each time", round, n)
		}
	}
}
