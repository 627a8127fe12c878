package write

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// setHook replaces the next pipeline that stores V2. That has the read of the epoch, and then the write.
type setHook struct {
	replace atomic.Pointer[func(readEpoch, write func())]
}

func (h *setHook) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (h *setHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (h *setHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if len(cmds) != 2 || !slices.ContainsFunc(cmds[1].Args(), containsV2) {
			return next(ctx, cmds)
		}
		replace := h.replace.Swap(nil)
		if replace == nil {
			return next(ctx, cmds)
		}
		(*replace)(func() { _ = next(ctx, cmds[:1]) }, func() { _ = next(ctx, cmds[1:]) }) // the commands keep their errors
		return nil
	}
}

func containsV2(arg any) bool {
	if text, ok := arg.(*string); ok {
		arg = *text
	}
	return strings.Contains(fmt.Sprint(arg), V2)
}

// A Set that finds a higher epoch writes its value again. That undid a Take of the first write, so a code could be used twice.
func TestAuthoritative_RewriteOfASetDoesNotUndoATake(t *testing.T) {
	for _, cause := range []string{"a lost epoch", "an InvalidateAll that overtakes the read of the epoch"} {
		t.Run(cause, func(t *testing.T) {
			w, ctx, hook := NewWorld(t), t.Context(), new(setHook)
			writer := w.Instance(t, Authoritative, func(s *Setup) { s.Hook = hook })
			MustDo(t, writer.Set(ctx, "learns the epoch", V0))
			other := w.Instance(t, Authoritative)
			var taken string
			take := func() { taken, _ = other.Take(ctx, "k") }

			replace := func(readEpoch, write func()) {
				write()
				take()
				_ = other.InvalidateAll(ctx)
				readEpoch()
			}
			if cause == "a lost epoch" {
				const laterInitialEpoch = 1 << 52
				admin, epochKey := w.Server.Admin(), EpochKey(w.Namespace, "users")
				MustDo(t, admin.Del(ctx, epochKey).Err())
				replace = func(readEpoch, write func()) {
					readEpoch()
					write()
					admin.Set(ctx, epochKey, laterInitialEpoch, 0)
					take()
				}
			}
			hook.replace.Store(&replace)

			MustDo(t, writer.Set(ctx, "k", V2))
			if taken != V2 {
				t.Errorf("the first Take got %q", taken)
			}
			_, err := other.Take(ctx, "k")
			MustBe(t, err, cache.ErrNotCached)
		})
	}
}
