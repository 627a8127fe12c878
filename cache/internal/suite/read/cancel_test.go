package read

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// The release of a lease can overtake the request that takes it, because the two use different connections.
func TestCancel_LeaseThatArrivesAfterItsReleaseIsRemoved(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i := w.Instance(t, Valved)
		synctest.Wait()
		request := i.Valve.Before(t, func(_ context.Context, cmd redis.Cmder) bool { return cmd.Name() == "set" })
		ctx, cancel := context.WithCancel(t.Context())
		read := i.StartGet(ctx, "k")
		request.Await(t, "the request for the lease")
		cancel()
		Receive(t, "the canceled read", read)
		time.Sleep(5 * time.Millisecond)
		request.Open()
		time.Sleep(10 * time.Millisecond)
		if state := i.Look(t.Context(), "k"); state.LoadingElsewhere || state.Error != nil {
			t.Errorf("the lease was not released: %+v", state)
		}
	})
}

// A client that disconnects says nothing about the database, unless its load was unusually slow or it is not the only one.
func TestCancel_OnlySlowOrRepeatedLoadsMakeLaterReadsStale(t *testing.T) {
	for _, tc := range []struct {
		after time.Duration
		reads int
		want  string
	}{{99 * time.Millisecond, 1, V2}, {100 * time.Millisecond, 1, V1}, {time.Millisecond, 2, V1}} {
		InFakeWorld(t, func(t *testing.T, w *World) {
			i := w.Instance(t, WithHeartbeat(SlowHeartbeat), func(s *Setup) { s.Policy = cache.Policy{TTL: time.Second, StaleTTL: time.Hour} })
			w.Put("k", V1)
			i.MustGet(t, "k", V1)
			time.Sleep(2 * time.Second)
			w.Put("k", V2)
			for range tc.reads {
				w.Hold(t)
				ctx, cancel := context.WithTimeout(t.Context(), tc.after)
				defer cancel()
				if _, err := i.Get(ctx, "k"); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("the canceled read returned %v", err)
				}
				synctest.Wait()
			}
			i.MustGet(t, "k", tc.want)
		})
	}
}
