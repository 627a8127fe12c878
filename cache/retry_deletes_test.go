package cache_test

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// awaitSettled waits until no delete is pending.
func (i *instance) awaitSettled(t testing.TB) {
	t.Helper()
	eventually(t, "Redis has confirmed all deletes", func() bool { return i.Stats().UnconfirmedKeys == 0 })
}

// isUnconfirmed fails the test unless err wraps ErrUnconfirmed.
func isUnconfirmed(t testing.TB, what string, err error) {
	t.Helper()
	if !errors.Is(err, cache.ErrUnconfirmed) {
		t.Fatalf("%s: %v; want ErrUnconfirmed", what, err)
	}
}

// retries counts the retry goroutines.
func retries() (n int) {
	stacks := make([]byte, 4<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		if strings.Contains(stack, "(*Queue).retryLoop(") {
			n++
		}
	}
	return n
}

// awaitRetries waits for the given number of retry goroutines.
func awaitRetries(t testing.TB, want int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d retry goroutines", want), func() bool { return retries() == want })
}

// cutOff returns an instance behind a proxy, and the means to disconnect it.
func (w *world) cutOff(t testing.TB, change ...func(*setup)) (i *instance, proxy *redistest.Proxy, disconnect func()) {
	t.Helper()
	proxy = redistest.NewProxy(t, w.server.Addr())
	return w.instance(t, append(change, through(proxy))...), proxy, func() { proxy.Refuse(true); proxy.Cut() }
}

// If Redis is down when a row changes, it can return with the old value. The caller gets ErrUnconfirmed
// instead of success, the delete is retried, and until then this process bypasses Redis for the key.
func TestRetry_MissedDeleteSucceedsAfterRecovery(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	quick := func(s *setup) { s.redis.DialerRetries = 1; shortBudgets(s) }
	a, b := w.instance(t, withHeartbeat(fastHeartbeat), quick), w.instance(t, withHeartbeat(fastHeartbeat), quick)
	w.put("k", v1)
	for _, i := range []*instance{a, b} {
		i.awaitLive(t)
		i.awaitLocal(t, "k", v1)
	}
	a.client.Idle(t)
	w.holds(t, a, "k", v1)
	mustDo(t, w.server.Admin().Save(t.Context()).Err())
	w.server.Kill(t)
	b.awaitBusDown(t)

	w.put("k", v2)
	isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
	for range 3 {
		a.mustGet(t, "k", v2)
	}
	if n := a.Stats().UnconfirmedKeys; n != 1 {
		t.Errorf("%d keys are pending, want 1", n)
	}
	w.server.StartAgain(t)
	c := w.instance(t, withHeartbeat(fastHeartbeat), quick)
	_, _ = b.Get(t.Context(), "k") // either value is valid, since b and c have not been notified
	_, _ = c.Get(t.Context(), "k")
	eventually(t, "Redis has confirmed the delete", func() bool {
		a.mustGet(t, "k", v2)
		return a.Stats().UnconfirmedKeys == 0
	})
	for _, i := range []*instance{a, b, c} {
		i.awaitValue(t, "k", v2)
	}
	w.lacks(t, a, "k", v1)
	for _, i := range []*instance{a, b, c} {
		i.awaitLive(t)
		i.mustGet(t, "k", v2)
	}
	if s := a.Stats(); s.Retried != 1 || s.Unconfirmed != 1 {
		t.Errorf("%d deletes were retried of %d, want 1 of 1", s.Retried, s.Unconfirmed)
	}
}

func TestClose_RetriesPendingDeletes(t *testing.T) {
	redistest.Slow(t)
	t.Run("Redis is back, from its dump", func(t *testing.T) {
		w := newWorldOn(t, redistest.Start(t))
		a := w.instance(t, once, shortBudgets, func(s *setup) { s.redis.DialerRetries = 1 })
		mustDo(t, a.Set(t.Context(), "k", v1))
		mustDo(t, w.server.Admin().Save(t.Context()).Err())
		w.server.Kill(t)
		isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
		w.server.StartAgain(t)
		w.holds(t, a, "k", v1) // only the retry can remove it
		if err := a.client.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
		w.lacks(t, a, "k", v1)
		if s := a.Stats(); s.UnconfirmedKeys != 0 || s.Retried != 1 {
			t.Errorf("%d keys are pending after Close, %d deletes were retried; want none and 1", s.UnconfirmedKeys, s.Retried)
		}
	})
	t.Run("of all caches of the client", func(t *testing.T) {
		w := newWorld(t)
		a, proxy, disconnect := w.cutOff(t, once)
		more := mustNew(t, a.client, "more", w.load, cache.Policy{TTL: time.Hour})
		mustDo(t, a.Set(t.Context(), "k", v1))
		mustDo(t, more.Set(t.Context(), "k", v1))
		disconnect()
		isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
		isUnconfirmed(t, "Invalidate", more.Invalidate(t.Context(), "k"))
		proxy.Refuse(false)
		if err := a.client.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
		if n := existing(t, a.PhysicalKey(t, "k"), more.PhysicalKey(t, "k")); n != 0 {
			t.Errorf("Redis holds %d keys after Close", n)
		}
	})
	t.Run("Redis stays down", func(t *testing.T) {
		for _, change := range []func(*setup){once, func(*setup) {}} {
			w := newWorld(t)
			a, _, disconnect := w.cutOff(t, change)
			mustDo(t, a.Set(t.Context(), "k", v1))
			disconnect()
			isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k", "l", "m"))
			err := a.client.Close()
			if isUnconfirmed(t, "Close", err); !strings.Contains(err.Error(), " 3 deletes are lost") {
				t.Errorf("Close returned %q for 3 keys", err)
			}
			if again := a.client.Close(); again == nil || again.Error() != err.Error() {
				t.Errorf("Close once more: %v", again)
			}
			w.holds(t, a, "k", v1)
			awaitRetries(t, 0)
		}
	})
}

func TestRetry_LargeDeleteIsRetriedInParts(t *testing.T) {
	w := newWorld(t)
	a, proxy, disconnect := w.cutOff(t)
	keys, rows, physical := bulk("key", 1200), map[string]string{}, []string(nil)
	for _, key := range keys {
		rows[key] = v1
		physical = append(physical, a.PhysicalKey(t, key))
	}
	mustDo(t, a.SetMany(t.Context(), rows))
	disconnect()
	isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), keys...))
	if s := a.Stats(); s.UnconfirmedKeys != len(keys) || int(s.Unconfirmed) != len(keys) || s.Retried != 0 {
		t.Errorf("%d keys are pending, %d were counted, %d retried; want %d, and none retried", s.UnconfirmedKeys, s.Unconfirmed, s.Retried, len(keys))
	}
	if n := existing(t, physical...); n != len(keys) {
		t.Fatalf("Redis holds %d keys, want all", n)
	}
	before := a.client.Stats().RoundTrips
	proxy.Refuse(false)
	a.awaitSettled(t)
	if n := existing(t, physical...); n != 0 {
		t.Errorf("Redis still holds %d keys", n)
	}
	if s := a.Stats(); int(s.Retried) != len(keys) || s.Overflowed != 0 {
		t.Errorf("%d deletes were retried, %d found no room; want %d and none", s.Retried, s.Overflowed, len(keys))
	}
	if n := a.client.Stats().RoundTrips - before; n < 3 {
		t.Errorf("%d keys were deleted in %d round trips", len(keys), n)
	}
}

func TestRetry_GoroutineRunsOnlyWhileDeletesArePending(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	a, proxy, disconnect := w.cutOff(t)
	awaitRetries(t, 0)
	mustDo(t, a.Invalidate(t.Context(), "k"))
	if n := retries(); n != 0 {
		t.Errorf("%d goroutines retry confirmed deletes", n)
	}
	for round := range 2 {
		disconnect()
		for _, key := range []string{"k", "l", "k", "m"} {
			isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), key))
		}
		if n := retries(); n != 1 {
			t.Errorf("round %d: %d retry goroutines, want 1", round, n)
		}
		proxy.Refuse(false)
		a.awaitSettled(t)
		awaitRetries(t, 0)
		// A retry that began before the last Invalidate of "k" is repeated.
		if n := int(a.Stats().Retried); n < 3*(round+1) || n > 4*(round+1) {
			t.Errorf("round %d: %d deletes were retried, want 3 each time", round, n)
		}
	}
}
