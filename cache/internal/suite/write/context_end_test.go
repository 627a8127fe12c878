package write

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Whenever its context ends, a call returns either that error or a result, and the next call is unaffected.
func TestContext_CancellationAtAnyPoint(t *testing.T) {
	redistest.Slow(t)
	calls := map[string]func(context.Context, *Instance, string) error{
		"Get":       func(ctx context.Context, i *Instance, key string) error { _, err := i.Get(ctx, key); return err },
		"GetResult": func(ctx context.Context, i *Instance, key string) error { _, err := i.GetResult(ctx, key); return err },
		"Fetch": func(ctx context.Context, i *Instance, key string) error {
			_, err := i.Fetch(ctx, key, func(context.Context) (string, error) { return V0, nil })
			return err
		},
		"GetMany": func(ctx context.Context, i *Instance, key string) error {
			_, err := i.GetMany(ctx, []string{key, key + "b"})
			return err
		},
		"Set": func(ctx context.Context, i *Instance, key string) error { return i.Set(ctx, key, V0) },
		"SetMany": func(ctx context.Context, i *Instance, key string) error {
			return i.SetMany(ctx, map[string]string{key: V0, key + "b": V0})
		},
		"Invalidate": func(ctx context.Context, i *Instance, key string) error { return i.Invalidate(ctx, key, key+"b") },
		"Update": func(ctx context.Context, i *Instance, key string) error {
			_, err := i.Update(ctx, key, func(context.Context) (string, error) { return V0, nil })
			return err
		},
		"InvalidateAll": func(ctx context.Context, i *Instance, _ string) error { return i.InvalidateAll(ctx) },
		"Check": func(ctx context.Context, i *Instance, _ string) error {
			i.Client.Check(ctx)
			return nil
		},
	}
	for name, call := range calls {
		for _, known := range []bool{true, false} { // whether the cache's epoch is known
			t.Run(fmt.Sprintf("%s/%v", name, known), func(t *testing.T) {
				t.Parallel()
				w := NewWorld(t)
				i := w.Instance(t, func(s *Setup) {
					s.Config.Heartbeat = SlowHeartbeat
					s.Loader = func(_ context.Context, keys []string) (map[string]string, error) {
						rows := map[string]string{}
						for _, key := range keys {
							rows[key] = V0
						}
						return rows, nil
					}
				})
				i.AwaitLive(t)
				MustDo(t, call(t.Context(), i, "warm-up")) // otherwise later calls would check the context less often
				looks := redistest.AtEachEnd(t, func(ctx context.Context, n int) {
					AwaitIdle(t, i.Client) // wait for the previous call's background work
					if !known {
						MissAnything(i.Client)
					}
					if err := call(ctx, i, fmt.Sprint("k", n)); err != nil && !errors.Is(err, context.Canceled) {
						t.Errorf("canceled at check %d: %v", n, err)
					}
				})
				if looks == 0 {
					t.Error("the call never checks its context")
				}
				AwaitIdle(t, i.Client)
				i.MustGet(t, "k1", V0)
			})
		}
	}
}

// unsignaled reports its cancellation only through Err. That imitates a caller that is descheduled
// until a reply has arrived too.
type unsignaled struct{ context.Context }

func (unsignaled) Done() <-chan struct{} { return nil }

func TestSet_CanceledBeforeAConfirmedDelete(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	i := NewWorld(t).Instance(t, func(s *Setup) {
		s.Hooks.Tags = func(_, _ string) []string { cancel(); return nil } // runs between the lease and the fill
	})
	if err := i.Set(unsignaled{ctx}, "k", V0); !errors.Is(err, cache.ErrNotKept) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want ErrNotKept and context.Canceled", err)
	}
}
