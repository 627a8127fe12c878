package faults

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestBreaker_InvalidationsAreQueuedWithoutWaiting(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				defaultBudgets := func(s *Setup) { s.Config.ReadBudget, s.Config.WriteBudget = 0, 0 }
				writer := w.LiveInstance(t, Tagged, defaultBudgets)
				w.Put("k", OldRow)
				writer.AwaitLocal(t, "k", OldRow)

				w.Fake.Down()
				for n := 0; writer.Client.Stats().OpenBreakers == 0; n++ {
					_, _ = writer.Get(t.Context(), fmt.Sprint(n))
				}
				w.Put("k", NewRow)
				began := time.Now()
				if err := invalidate(t.Context(), writer); !errors.Is(err, cache.ErrUnconfirmed) || time.Since(began) != 0 {
					t.Errorf("returned %v after %v", err, time.Since(began))
				}
				writer.MustGet(t, "k", NewRow)

				w.Fake.Up()
				time.Sleep(3500 * time.Millisecond) // the documented bound
				w.Instance(t, Tagged).MustGet(t, "k", NewRow)
			})
		})
	}
}
