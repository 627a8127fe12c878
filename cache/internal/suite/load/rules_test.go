package load

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Tests of the numbered rules in docs/design.md. Rule 5 is covered by the bus tests, and rule 8 by the
// overload tests.

func TestRule1_GenerationAdvancesBeforeAndAfterTheRedisWrite(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		for name, commands := range map[string]int{"Invalidate": 1, "Update": 2, "Set": 2} {
			t.Run(name, func(t *testing.T) {
				w := NewWorld(t)
				a := w.Instance(t, valved)
				w.Put("k", V1)
				MustDo(t, a.Set(t.Context(), "k", V1))
				a.MustGetFrom(t, "k", V1, cache.TierLocal)
				write := a.ScriptOn(t, "k")
				first := a.Valve.Before(t, write)
				last := first
				if commands > 1 {
					last = a.Valve.Before(t, write)
				}
				written := Start(func() (string, error) { return "", Changes[name](t.Context(), w, a, "k", V2) })
				first.Await(t, "the first command of the write")
				a.MustGetFrom(t, "k", V1, cache.TierRedis) // the local entry is invalidated before the write
				if last != first {
					first.Open()
					last.Await(t, "the last command of the write")
				}
				a.MustGet(t, "k", V1) // refills the old value from Redis
				select {
				case got := <-written:
					t.Fatalf("the write returned %v before Redis had it", got.Err)
				default:
				}
				last.Open()
				MustDo(t, Receive(t, "the write", written).Err)
				a.MustGet(t, "k", V2) // and again after it, which discards the refill
			})
		}
		t.Run("the local fill follows the Redis fill", func(t *testing.T) {
			w := NewWorld(t)
			a := w.Instance(t, valved)
			w.WarmUp(t, a)
			w.Put("k", V1)
			before := a.Stats().LocalFills
			gate, reader := w.StartHeld(t, a, "k")
			request := a.Valve.Before(t, AScript)
			gate.Open()
			request.Await(t, "the fill")
			Receive(t, "the reader", reader).Must(t, V1)
			if n := a.Stats().LocalFills; n != before {
				t.Errorf("%d local fills before the Redis fill", n-before)
			}
			request.Open()
			AwaitIdle(t, a.Client)
			w.Holds(t, a, "k", V1)
			a.MustGetFrom(t, "k", V1, cache.TierLocal)
		})
	})
}

func TestRule2_GenerationIsTakenBeforeRedisIsRead(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		held := map[string]func(t *testing.T, w *World, a *Instance) (hold *CommandGate, reader <-chan Answer[string]){
			"a Redis hit": func(t *testing.T, w *World, a *Instance) (*CommandGate, <-chan Answer[string]) {
				MustDo(t, w.Instance(t).Set(t.Context(), "k", V1))
				hold := a.Valve.After(t, ARead)
				return hold, a.StartGet(t.Context(), "k")
			},
			"a batch": func(t *testing.T, w *World, a *Instance) (*CommandGate, <-chan Answer[string]) {
				MustDo(t, w.Instance(t).Set(t.Context(), "k", V1))
				hold := a.Valve.After(t, ARead)
				return hold, Start(func() (string, error) { return Readers["GetMany"](t.Context(), a, "k") })
			},
			"a value that the lease script found": func(t *testing.T, w *World, a *Instance) (*CommandGate, <-chan Answer[string]) {
				request, hold := a.Valve.Before(t, AScript), a.Valve.After(t, func(_ context.Context, cmd redis.Cmder) bool { return cmd.Name() == evalsha })
				reader := a.StartGet(t.Context(), "k")
				request.Await(t, "the acquire")
				MustDo(t, w.Instance(t).Set(t.Context(), "k", V1))
				request.Open()
				return hold, reader
			},
			"the late end of a load": func(t *testing.T, w *World, a *Instance) (*CommandGate, <-chan Answer[string]) {
				gate, reader := w.StartHeld(t, a, "k")
				hold := a.Valve.After(t, AScript)
				gate.Open()
				return hold, reader
			},
		}
		for name, stop := range held {
			t.Run(name, func(t *testing.T) {
				w := NewWorld(t)
				a := w.Instance(t, valved)
				w.WarmUp(t, a)
				w.Put("k", V1)
				hold, reader := stop(t, w, a)
				hold.Await(t, "the reply of Redis")
				w.Holds(t, a, "k", V1)
				w.Put("k", V2)
				MustDo(t, a.Invalidate(t.Context(), "k"))
				hold.Open()
				Receive(t, "the reader", reader).OneOf(t, V1, V2)
				AwaitIdle(t, a.Client)
				if n := a.Stats().LocalOvertaken; n != 1 {
					t.Errorf("%d local fills were superseded, want 1", n)
				}
				a.MustGet(t, "k", V2)
			})
		}
		t.Run("and nothing is lost without an invalidation", func(t *testing.T) {
			w := NewWorld(t)
			a := w.Instance(t)
			w.Put("k", V1)
			a.MustGet(t, "k", V1)
			AwaitIdle(t, a.Client)
			a.MustGetFrom(t, "k", V1, cache.TierLocal)
			MustDo(t, a.Invalidate(t.Context(), "other"))
			a.MustGetFrom(t, "k", V1, cache.TierLocal)
		})
	})
}

func TestRule4_InvalidateDetachesTheFlight(t *testing.T) {
	t.Run("later callers start a new one", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t)
		gates := []*Gate{w.Hold(t), w.Hold(t), w.Hold(t)}
		var callers []<-chan Answer[string]
		for n, gate := range gates {
			w.Put("k", fmt.Sprintf("row %d", n))
			callers = append(callers, a.StartGet(t.Context(), "k"))
			gate.Await(t, "a new load")
			MustDo(t, a.Invalidate(t.Context(), "k"))
		}
		w.Put("k", V2)
		a.MustGet(t, "k", V2)
		for n, gate := range gates {
			gate.Open()
			Receive(t, "a caller", callers[n]).OneOf(t, fmt.Sprintf("row %d", n), V2)
		}
		AwaitIdle(t, a.Client)
		w.Holds(t, a, "k", V2)
		a.MustGetFrom(t, "k", V2, cache.TierLocal)
		if n := a.Stats().FillsRefused; n != 3 {
			t.Errorf("%d fills were refused, want 3", n)
		}
	})
	t.Run("a key under constant writes answers", func(t *testing.T) {
		w := NewWorld(t)
		var a *Instance
		superseded := func(ctx context.Context, keys []string) (map[string]string, error) {
			rows, err := w.Load(ctx, keys)
			return rows, errors.Join(err, a.Invalidate(ctx, keys...)) // each load is superseded
		}
		a = w.Instance(t, func(s *Setup) { s.Loader = superseded })
		w.Put("k", V1)
		for n := 1; n <= 5; n++ {
			a.MustGet(t, "k", V1)
			AwaitIdle(t, a.Client)
			w.Lacks(t, a, "k", V1) // it is not cached
			if loads := w.Loads(); loads < n || loads > 2*n {
				t.Errorf("%d loads for %d Gets: each is repeated at most once", loads, n)
			}
		}
		if s := a.Stats(); s.LocalHits != 0 || s.Fills != 0 {
			t.Errorf("%d local hits and %d fills of superseded loads", s.LocalHits, s.Fills)
		}
	})
	t.Run("of that key alone", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t)
		w.Put("k", V1)
		gate, first := w.StartHeld(t, a, "k")
		MustDo(t, a.Invalidate(t.Context(), "other"))
		second := a.StartGet(t.Context(), "k")
		Eventually(t, "the second caller joins", func() bool { return a.Stats().Joined == 1 })
		gate.Open()
		Receive(t, "the first caller", first).Must(t, V1)
		Receive(t, "the second caller", second).Must(t, V1)
		AwaitIdle(t, a.Client)
		a.MustGetFrom(t, "k", V1, cache.TierLocal)
	})
}

// An Invalidate whose delete does not reach Redis runs just before a refresh takes its generation. A
// refresh that had already checked the pending deletes would store the old value from Redis under the
// new generation.
func TestRule11_RefreshTakesItsGenerationFirst(t *testing.T) {
	w := NewWorld(t)
	var pause atomic.Bool
	encoding, resume := make(chan struct{}), make(chan struct{})
	a := w.Instance(t, Valved, Once, func(s *Setup) {
		s.Policy.RefreshAfter = 0.9
		s.Hooks.Key = func(dst []byte, key string) ([]byte, error) {
			if pause.Swap(false) {
				close(encoding)
				<-resume
			}
			return append(dst, key...), nil
		}
	})
	MustDo(t, a.Set(t.Context(), "k", V1))
	AwaitIdle(t, a.Client)
	fills := a.Stats().LocalFills
	pause.Store(true)
	StartRefresh(t.Context(), a.Cache, "k")
	<-encoding
	w.Put("k", V2)
	request := a.Unconfirmed(t, "k")
	close(resume)
	redistest.Eventually(t, "the refresh has ended", func() bool { return RefreshesRunning(a.Cache) == 0 })
	w.Holds(t, a, "k", V1)
	if n := a.Stats().LocalFills - fills; n != 0 {
		t.Errorf("the refresh stored %d local entries, want 0", n)
	}
	a.MustGetFrom(t, "k", V2, cache.TierLoader)
	request.Open()
}
