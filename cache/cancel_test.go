package cache_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// The release of a lease can overtake the request that takes it, because the two use different connections.
func TestCancel_LeaseThatArrivesAfterItsReleaseIsRemoved(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i := w.instance(t, valved)
		synctest.Wait()
		request := i.valve.before(t, func(_ context.Context, cmd redis.Cmder) bool { return cmd.Name() == "set" })
		ctx, cancel := context.WithCancel(t.Context())
		read := i.startGet(ctx, "k")
		request.await(t, "the request for the lease")
		cancel()
		receive(t, "the canceled read", read)
		time.Sleep(5 * time.Millisecond)
		request.open()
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
	}{{99 * time.Millisecond, 1, v2}, {100 * time.Millisecond, 1, v1}, {time.Millisecond, 2, v1}} {
		inFakeWorld(t, func(t *testing.T, w *world) {
			i := w.instance(t, withHeartbeat(slowHeartbeat), func(s *setup) { s.policy = cache.Policy{TTL: time.Second, StaleTTL: time.Hour} })
			w.put("k", v1)
			i.mustGet(t, "k", v1)
			time.Sleep(2 * time.Second)
			w.put("k", v2)
			for range tc.reads {
				w.hold(t)
				ctx, cancel := context.WithTimeout(t.Context(), tc.after)
				defer cancel()
				if _, err := i.Get(ctx, "k"); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("the canceled read returned %v", err)
				}
				synctest.Wait()
			}
			i.mustGet(t, "k", tc.want)
		})
	}
}
