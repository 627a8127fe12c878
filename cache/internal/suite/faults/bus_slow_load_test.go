package faults

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// A read that begins 4 s after an invalidation must not get the result of an older load, although the process
// has received no message. Without an invalidation, it must still share that load.
func TestBus_LateReadOfASlowLoadWhileDown(t *testing.T) {
	for name, c := range map[string]struct {
		config cache.Config
		policy cache.Policy
	}{
		"bus down":         {policy: cache.Policy{TTL: time.Minute, LeaseWait: cache.Off}},
		"no bus":           {cache.Config{Heartbeat: cache.Off}, cache.Policy{TTL: time.Minute, LocalTTL: time.Second}},
		"no bus or tier":   {cache.Config{Heartbeat: cache.Off}, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off, LeaseWait: cache.Off}},
		"a stale fallback": {policy: cache.Resilient(20 * time.Second)},
	} {
		for _, invalidate := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ", invalidated ", invalidate), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server, rows, ctx := cachetest.NewRedis(t), cachetest.NewSource(map[int]string{1: V0}), t.Context()
					server.Mute()
					reader := MustNew(t, server.Open(c.config), "rows", func(ctx context.Context, keys []int) (map[int]string, error) {
						defer time.Sleep(6 * time.Second)
						return rows.Load(ctx, keys)
					}, c.policy)
					writer := MustNew(t, server.Open(c.config), "rows", rows.Load, c.policy)
					if c.policy.StaleTTL != 0 {
						MustDo(t, writer.Set(ctx, 1, V0))
						time.Sleep(30 * time.Second)
					}
					early, want, loads := Start(func() (string, error) { return reader.Get(ctx, 1) }), V0, 1
					if time.Sleep(time.Second); invalidate {
						want, loads = V1, 2
						rows.Put(1, V1)
						MustDo(t, writer.Invalidate(ctx, 1))
					}
					time.Sleep(4 * time.Second)
					batch := Start(func() (string, error) { got, err := reader.GetMany(ctx, []int{1}); return got[1], err })
					(<-Start(func() (string, error) { return reader.Get(ctx, 1) })).Must(t, want)
					(<-batch).Must(t, want)
					(<-early).Must(t, V0)
					if time.Sleep(10 * time.Second); rows.Loads(1) != loads {
						t.Errorf("%d loads, want %d", rows.Loads(1), loads)
					}
				})
			})
		}
	}
}
