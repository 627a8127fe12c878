package invalidation_test

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// TestPublish_CanceledAtAnyPoint checks that a call either publishes or returns its context's error, whenever
// that context ends.
func TestPublish_CanceledAtAnyPoint(t *testing.T) {
	server := redistest.Shared(t)
	bus := openBus(t, server.Client(t), server.Prefix(t))
	for name, call := range map[string]func(context.Context) error{
		"Publish":    func(ctx context.Context) error { return bus.Publish(ctx, "name", "a", "b") },
		"PublishAll": func(ctx context.Context) error { return bus.PublishAll(ctx, "name") },
	} {
		t.Run(name, func(t *testing.T) {
			looks := redistest.AtEachEnd(t, func(ctx context.Context, n int) {
				if err := call(ctx); err != nil && !errors.Is(err, context.Canceled) {
					t.Errorf("canceled at check %d: %v", n, err)
				}
			})
			if looks == 0 {
				t.Error("the call never checks its context")
			}
		})
	}
}
