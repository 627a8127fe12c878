package tables

import (
	"context"
	"os"
	"os/signal"
	"testing"
	"time"
)

// The types of the standard contexts are not a documented interface.
func TestHasNoValues_KnowsTheStandardContexts(t *testing.T) {
	type key struct{}
	type custom struct{ context.Context }
	for root, want := range map[context.Context]bool{
		context.Background(): true,
		context.TODO():       true,
		context.WithValue(context.Background(), key{}, 1): false,
		custom{context.Background()}:                      false,
	} {
		canceled, cancel := context.WithCancel(root)
		defer cancel()
		timed, cancel := context.WithTimeout(canceled, time.Hour)
		defer cancel()
		signaled, cancel := signal.NotifyContext(timed, os.Interrupt)
		defer cancel()
		for _, ctx := range []context.Context{root, canceled, timed, signaled, context.WithoutCancel(signaled)} {
			if got := hasNoValues(ctx); got != want {
				t.Errorf("%v: got %t", ctx, got)
			}
		}
	}
}
