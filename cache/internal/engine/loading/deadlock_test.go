package loading_test

import (
	"context"
	"testing"

	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

// mayWait reports whether one load may wait for another, without leaving that wait behind.
func mayWait(waiter, other *held) bool {
	end, ok := waiter.scope.BeginWait(other.Group)
	if ok {
		end()
	}
	return ok
}

func TestBeginWait_RefusesOnlyWaitsThatCloseACycle(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		cache := w.Cache()
		a, b, c, d := hold(t, t.Context(), cache, "a"), hold(t, t.Context(), cache, "b"), hold(t, t.Context(), cache, "c"), hold(t, t.Context(), cache, "d")
		endFirst, _ := a.scope.BeginWait(b.Group)
		endSecond, _ := a.scope.BeginWait(b.Group)
		b.scope.BeginWait(c.Group)

		Equal(t, "a load for itself", mayWait(a, a), false)
		Equal(t, "an unrelated load for the chain", mayWait(d, a), true)
		Equal(t, "the end of the chain for its start", mayWait(c, a), false)
		endFirst()
		Equal(t, "that after one of two waits has ended", mayWait(c, a), false)
		endSecond()
		Equal(t, "that after both have", mayWait(c, a), true)
	})
}

func TestBeginWait_CountsTheEnclosingLoadsThatStillRun(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		outer := hold(t, t.Context(), c, "outer")
		inner := hold(t, outer.ctx, c, "inner")
		Equal(t, "a wait for the enclosing load", mayWait(inner, outer), false)
		outer.finish()
		Equal(t, "that after its loader has returned", mayWait(inner, outer), true)
	})
}

func TestIsLoading_SeesTheKeysOfRunningLoads(t *testing.T) {
	type state struct{ loading, alone bool }
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		batch := hold(t, t.Context(), c, "a", "b")
		single := hold(t, batch.ctx, c, "c")
		of := func(c *Cache, key string) (s state) {
			s.loading, s.alone = c.Runner.IsLoading(single.scope, &key)
			return s
		}
		Equal(t, "a key of the batch", of(c, "a"), state{loading: true})
		Equal(t, "the single key", of(c, "c"), state{true, true})
		Equal(t, "another key", of(c, "d"), state{})
		Equal(t, "another cache", of(c.Process.Cache("other"), "c"), state{})
		batch.finish()
		Equal(t, "a key of a finished batch", of(c, "a"), state{})
	})
}

func TestRecall_LastsAsLongAsTheNearestSharedLoad(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		outer := hold(t, t.Context(), c, "outer")
		shared := hold(t, outer.ctx, c, "shared")
		inCaller(t, shared.ctx, c, doing(func(ctx context.Context) { loading.Enclosing(ctx).Remember("id", "result") }), "k")
		recalls := func(h *held) bool {
			_, ok := h.scope.Recall("id")
			return ok
		}

		Equal(t, "the nearest shared load", recalls(shared), true)
		Equal(t, "the one around it", recalls(outer), false)
		shared.finish()
		Equal(t, "a finished load", recalls(shared), false)
	})
}
