package ratelimit_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// TestContext_CanceledAtAnyPoint checks that a call returns either a decision or its context's error, whenever
// that context ends.
func TestContext_CanceledAtAnyPoint(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	limit := ratelimit.PerMinute(5)
	for name, call := range map[string]func(context.Context, string) error{
		"Allow": func(ctx context.Context, id string) error { _, err := l.Allow(ctx, id, limit); return err },
		"Peek":  func(ctx context.Context, id string) error { _, err := l.Peek(ctx, id, limit); return err },
		"AllowMany": func(ctx context.Context, id string) error {
			_, err := l.AllowMany(ctx, []ratelimit.Request{{ID: id, Limits: []ratelimit.Limit{limit}}, {ID: id + "b", Limits: []ratelimit.Limit{limit}}})
			return err
		},
		"Wait":  func(ctx context.Context, id string) error { return l.Wait(ctx, id, limit) },
		"Reset": func(ctx context.Context, id string) error { return l.Reset(ctx, id) },
	} {
		t.Run(name, func(t *testing.T) {
			if err := call(t.Context(), name); err != nil {
				t.Fatal(err)
			}
			looks := redistest.AtEachEnd(t, func(ctx context.Context, n int) {
				if err := call(ctx, fmt.Sprint(name, n)); err != nil && !errors.Is(err, context.Canceled) {
					t.Errorf("canceled at check %d: %v", n, err)
				}
			})
			if looks == 0 {
				t.Error("the call never checks its context")
			}
		})
	}
}
