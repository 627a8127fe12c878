package cache_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Tests of the numbered rules in docs/design.md. Rule 5 is covered by the bus tests, and rule 8 by the
// overload tests.

func TestRule1_GenerationAdvancesBeforeAndAfterTheRedisWrite(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		for name, commands := range map[string]int{"Invalidate": 1, "Update": 2, "Set": 2} {
			t.Run(name, func(t *testing.T) {
				w := newWorld(t)
				a := w.instance(t, valved)
				w.put("k", v1)
				mustDo(t, a.Set(t.Context(), "k", v1))
				a.mustGetFrom(t, "k", v1, cache.TierLocal)
				write := a.scriptOn(t, "k")
				first := a.valve.before(t, write)
				last := first
				if commands > 1 {
					last = a.valve.before(t, write)
				}
				written := start(func() (string, error) { return "", changes[name](t.Context(), w, a, "k", v2) })
				first.await(t, "the first command of the write")
				a.mustGetFrom(t, "k", v1, cache.TierRedis) // the local entry is invalidated before the write
				if last != first {
					first.open()
					last.await(t, "the last command of the write")
				}
				a.mustGet(t, "k", v1) // refills the old value from Redis
				select {
				case got := <-written:
					t.Fatalf("the write returned %v before Redis had it", got.err)
				default:
				}
				last.open()
				mustDo(t, receive(t, "the write", written).err)
				a.mustGet(t, "k", v2) // and again after it, which discards the refill
			})
		}
		t.Run("the local fill follows the Redis fill", func(t *testing.T) {
			w := newWorld(t)
			a := w.instance(t, valved)
			w.warmUp(t, a)
			w.put("k", v1)
			before := a.Stats().LocalFills
			gate, reader := w.startHeld(t, a, "k")
			request := a.valve.before(t, aScript)
			gate.open()
			request.await(t, "the fill")
			receive(t, "the reader", reader).must(t, v1)
			if n := a.Stats().LocalFills; n != before {
				t.Errorf("%d local fills before the Redis fill", n-before)
			}
			request.open()
			a.client.Idle(t)
			w.holds(t, a, "k", v1)
			a.mustGetFrom(t, "k", v1, cache.TierLocal)
		})
	})
}

func TestRule2_GenerationIsTakenBeforeRedisIsRead(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		held := map[string]func(t *testing.T, w *world, a *instance) (hold *commandGate, reader <-chan answer[string]){
			"a Redis hit": func(t *testing.T, w *world, a *instance) (*commandGate, <-chan answer[string]) {
				mustDo(t, w.instance(t).Set(t.Context(), "k", v1))
				hold := a.valve.after(t, aRead)
				return hold, a.startGet(t.Context(), "k")
			},
			"a batch": func(t *testing.T, w *world, a *instance) (*commandGate, <-chan answer[string]) {
				mustDo(t, w.instance(t).Set(t.Context(), "k", v1))
				hold := a.valve.after(t, aRead)
				return hold, start(func() (string, error) { return readers["GetMany"](t.Context(), a, "k") })
			},
			"a value that the lease script found": func(t *testing.T, w *world, a *instance) (*commandGate, <-chan answer[string]) {
				request, hold := a.valve.before(t, aScript), a.valve.after(t, func(_ context.Context, cmd redis.Cmder) bool { return cmd.Name() == evalsha })
				reader := a.startGet(t.Context(), "k")
				request.await(t, "the acquire")
				mustDo(t, w.instance(t).Set(t.Context(), "k", v1))
				request.open()
				return hold, reader
			},
			"the late end of a load": func(t *testing.T, w *world, a *instance) (*commandGate, <-chan answer[string]) {
				gate, reader := w.startHeld(t, a, "k")
				hold := a.valve.after(t, aScript)
				gate.open()
				return hold, reader
			},
		}
		for name, stop := range held {
			t.Run(name, func(t *testing.T) {
				w := newWorld(t)
				a := w.instance(t, valved)
				w.warmUp(t, a)
				w.put("k", v1)
				hold, reader := stop(t, w, a)
				hold.await(t, "the reply of Redis")
				w.holds(t, a, "k", v1)
				w.put("k", v2)
				mustDo(t, a.Invalidate(t.Context(), "k"))
				hold.open()
				receive(t, "the reader", reader).oneOf(t, v1, v2)
				a.client.Idle(t)
				if n := a.Stats().LocalOvertaken; n != 1 {
					t.Errorf("%d local fills were superseded, want 1", n)
				}
				a.mustGet(t, "k", v2)
			})
		}
		t.Run("and nothing is lost without an invalidation", func(t *testing.T) {
			w := newWorld(t)
			a := w.instance(t)
			w.put("k", v1)
			a.mustGet(t, "k", v1)
			a.client.Idle(t)
			a.mustGetFrom(t, "k", v1, cache.TierLocal)
			mustDo(t, a.Invalidate(t.Context(), "other"))
			a.mustGetFrom(t, "k", v1, cache.TierLocal)
		})
	})
}

func TestRule4_InvalidateDetachesTheFlight(t *testing.T) {
	t.Run("later callers start a new one", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t)
		gates := []*gate{w.hold(t), w.hold(t), w.hold(t)}
		var callers []<-chan answer[string]
		for n, gate := range gates {
			w.put("k", fmt.Sprintf("row %d", n))
			callers = append(callers, a.startGet(t.Context(), "k"))
			gate.await(t, "a new load")
			mustDo(t, a.Invalidate(t.Context(), "k"))
		}
		w.put("k", v2)
		a.mustGet(t, "k", v2)
		for n, gate := range gates {
			gate.open()
			receive(t, "a caller", callers[n]).oneOf(t, fmt.Sprintf("row %d", n), v2)
		}
		a.client.Idle(t)
		w.holds(t, a, "k", v2)
		a.mustGetFrom(t, "k", v2, cache.TierLocal)
		if n := a.Stats().FillsRefused; n != 3 {
			t.Errorf("%d fills were refused, want 3", n)
		}
	})
	t.Run("a key under constant writes answers", func(t *testing.T) {
		w := newWorld(t)
		var a *instance
		superseded := func(ctx context.Context, keys []string) (map[string]string, error) {
			rows, err := w.load(ctx, keys)
			return rows, errors.Join(err, a.Invalidate(ctx, keys...)) // each load is superseded
		}
		a = w.instance(t, func(s *setup) { s.loader = superseded })
		w.put("k", v1)
		for n := 1; n <= 5; n++ {
			a.mustGet(t, "k", v1)
			a.client.Idle(t)
			w.lacks(t, a, "k", v1) // it is not cached
			if loads := w.loads(); loads < n || loads > 2*n {
				t.Errorf("%d loads for %d Gets: each is repeated at most once", loads, n)
			}
		}
		if s := a.Stats(); s.LocalHits != 0 || s.Fills != 0 {
			t.Errorf("%d local hits and %d fills of superseded loads", s.LocalHits, s.Fills)
		}
	})
	t.Run("of that key alone", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t)
		w.put("k", v1)
		gate, first := w.startHeld(t, a, "k")
		mustDo(t, a.Invalidate(t.Context(), "other"))
		second := a.startGet(t.Context(), "k")
		eventually(t, "the second caller joins", func() bool { return a.Stats().Joined == 1 })
		gate.open()
		receive(t, "the first caller", first).must(t, v1)
		receive(t, "the second caller", second).must(t, v1)
		a.client.Idle(t)
		a.mustGetFrom(t, "k", v1, cache.TierLocal)
	})
}

// An Invalidate whose delete does not reach Redis runs just before a refresh takes its generation. A
// refresh that had already checked the pending deletes would store the old value from Redis under the
// new generation.
func TestRule11_RefreshTakesItsGenerationFirst(t *testing.T) {
	w := newWorld(t)
	var pause atomic.Bool
	encoding, resume := make(chan struct{}), make(chan struct{})
	a := w.instance(t, valved, once, func(s *setup) {
		s.policy.RefreshAfter = 0.9
		s.hooks.Key = func(dst []byte, key string) ([]byte, error) {
			if pause.Swap(false) {
				close(encoding)
				<-resume
			}
			return append(dst, key...), nil
		}
	})
	mustDo(t, a.Set(t.Context(), "k", v1))
	a.client.Idle(t)
	fills := a.Stats().LocalFills
	pause.Store(true)
	a.StartRefresh(t.Context(), "k")
	<-encoding
	w.put("k", v2)
	request := a.unconfirmed(t, "k")
	close(resume)
	redistest.Eventually(t, "the refresh has ended", func() bool { return a.RefreshesRunning() == 0 })
	w.holds(t, a, "k", v1)
	if n := a.Stats().LocalFills - fills; n != 0 {
		t.Errorf("the refresh stored %d local entries, want 0", n)
	}
	a.mustGetFrom(t, "k", v2, cache.TierLoader)
	request.open()
}
