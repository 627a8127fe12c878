package cache_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestStartup_WarmUpStaysInTheLocalTier(t *testing.T) {
	for _, busyFleet := range []bool{false, true} {
		for offset := range 5 { // relative to the heartbeats of the other process
			t.Run(fmt.Sprint("busy fleet ", busyFleet, ", offset ", offset), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server := miniredis.NewMiniRedis()
					t.Cleanup(server.Close)
					openCache := func(name string) *cache.Cache[int, string] {
						client, err := cache.Open(dialFake(t, server), cache.Config{})
						mustDo(t, err)
						t.Cleanup(func() { client.Close() })
						return mustNew(t, client, name, loadText[int], cache.Policy{TTL: time.Hour})
					}
					var writer sync.WaitGroup
					defer writer.Wait()
					if other := openCache("other"); busyFleet {
						writer.Go(func() {
							for key := range 200 {
								time.Sleep(33 * time.Millisecond)
								_ = other.Invalidate(t.Context(), key)
							}
						})
					}
					time.Sleep(2*time.Second + time.Duration(1+offset*100)*time.Millisecond)
					loaded, set := openCache("loaded"), openCache("set")
					_, err := loaded.GetMany(t.Context(), numbers(0, 200))
					mustDo(t, errors.Join(err, set.Set(t.Context(), 0, v1)))
					time.Sleep(3 * time.Second)
					for c, keys := range map[*cache.Cache[int, string]]int{loaded: 200, set: 1} {
						if _, err := c.GetMany(t.Context(), numbers(0, keys)); c.Stats().LocalHits != uint64(keys) || err != nil {
							t.Errorf("%s: %d of %d keys stayed: %v, gaps %v", c.Name(), c.Stats().LocalHits, keys, err, c.Client().Bus().Health().Gaps)
						}
					}
				})
			})
		}
	}
}

func TestStartup_ReadWaitsForASlowSubscription(t *testing.T) {
	w := newWorld(t)
	proxy := redistest.NewProxy(t, w.server.Addr())
	proxy.DelayMatching("subscribe", 50*time.Millisecond)
	i := w.instance(t, through(proxy), beating(rareBeat))
	keys := bulk("k", 200)
	for range 2 {
		_, err := i.GetMany(t.Context(), keys)
		mustDo(t, err)
		i.awaitLive(t)
		i.client.Idle(t)
	}
	if hits := i.Stats().LocalHits; hits != 200 {
		t.Errorf("%d of 200 keys stayed", hits)
	}
}
