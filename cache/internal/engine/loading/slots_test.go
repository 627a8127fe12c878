package loading_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

func TestSlots_NestedLoadKeepsTheSlotOfItsCaller(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		outer := hold(t, t.Context(), c, "outer")
		inner := hold(t, outer.ctx, c, "inner")
		Equal(t, "slots in use", c.Client.Limiter.Running(), 1)
		Equal(t, "the outer load holds one", c.Runner.HoldsSlot(outer.scope), true)
		Equal(t, "it holds one of another client", w.Cache().Runner.HoldsSlot(outer.scope), false)

		outer.finish()
		Equal(t, "slots in use after the outer load", c.Client.Limiter.Running(), 1)
		Equal(t, "it still holds one", c.Runner.HoldsSlot(outer.scope), false)
		inner.finish()
		Equal(t, "slots in use after both", c.Client.Limiter.Running(), 0)
	})
}

func TestPrioritize_OnlyASlotHolderLetsALoadSkipTheQueue(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		holder := hold(t, t.Context(), c, "holder")
		fillSlots(c)
		queued := hold(t, t.Context(), c, "queued")

		c.Runner.Prioritize(queued.Group, nil)
		synctest.Wait()
		Equal(t, "it runs for an ordinary caller", queued.scope != nil, false)
		c.Runner.Prioritize(queued.Group, holder.scope)
		synctest.Wait()
		Equal(t, "it runs for a slot holder", queued.scope != nil, true)
		Equal(t, "the recursion was noted", c.Runner.MayBlockHolder(0), true)

		queued.finish()
		Equal(t, "slots in use", c.Client.Limiter.Running(), MaxLoads)
	})
}

func TestMayBlockHolder_NeedsAQueueRecursionOrALongWait(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		other := c.Process.Cache("other")
		c.Runner.NoteRecursion(hold(t, t.Context(), other, "k").scope)
		Equal(t, "a load of another cache", c.Runner.MayBlockHolder(0), false)
		Equal(t, "a long wait", c.Runner.MayBlockHolder(c.Runner.History.HedgeDelay()), true)

		fillSlots(c)
		hold(t, t.Context(), other, "queued")
		Equal(t, "a queued load", c.Runner.MayBlockHolder(0), true)
		w.Sleep(LoadTimeout)
	})
}

func TestEach_RunsInTheSlotsThatAreIdle(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		// rounds returns the number of seconds that eight calls of one second take.
		rounds := func(ctx context.Context) int {
			began := time.Now()
			loading.Each(ctx, 8, func(context.Context, int) error {
				time.Sleep(time.Second)
				return nil
			})
			return int(time.Since(began).Seconds())
		}
		Equal(t, "outside a load", rounds(t.Context()), 1)
		Equal(t, "under Bypass", rounds(Bypass(t.Context())), 8)
		h := hold(t, t.Context(), c, "k")
		Equal(t, "in a load", rounds(h.ctx), 8/MaxLoads)
		Equal(t, "slots in use afterwards", c.Client.Limiter.Running(), 1)

		Equal(t, "loads of a plain context take turns", loading.LoadsInTurn(t.Context()), false)
		Equal(t, "those of a loader and under Bypass do", loading.LoadsInTurn(h.ctx) && loading.LoadsInTurn(Bypass(t.Context())), true)
	})
}

func TestEach_KeepsExtraSlotsWhileTheyAreInUse(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		h := hold(t, t.Context(), c, "k")
		Start(t, func() []error {
			return loading.Each(h.ctx, 3, func(_ context.Context, i int) error {
				time.Sleep(time.Duration(1+i) * time.Second)
				return nil
			})
		})
		for _, want := range []int{3, 2, 1} {
			Equal(t, "slots in use", c.Client.Limiter.Running(), want)
			w.Sleep(time.Second)
		}
	})
}

func TestEach_ReturnsAnErrorPerKey(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		results := []error{nil, fmt.Errorf("row: %w", base.ErrNotFound), ErrInjected}
		errs := loading.Each(t.Context(), 3, func(_ context.Context, i int) error { return results[i] })
		Equal(t, "the errors", [3]error(errs), [3]error{nil, base.ErrNotFound, ErrInjected})

		var calls atomic.Int32
		errs = loading.Each(Canceled(t.Context()), 1, func(context.Context, int) error {
			calls.Add(1)
			return nil
		})
		Is(t, errs[0], context.Canceled)
		Equal(t, "calls after a cancellation", calls.Load(), 0)
	})
}
