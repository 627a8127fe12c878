package data

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

const (
	budgetEntries = 1000
	entryCost     = 1000
)

// budgetCaches returns n caches whose client has room for budgetEntries.
func budgetCaches(t *testing.T, n int) (*cache.Client, []*cache.Cache[int, int]) {
	client := Must(cache.OpenLocal(cache.Config{LocalBytes: budgetEntries * entryCost}))
	t.Cleanup(func() { client.Close() })
	caches := make([]*cache.Cache[int, int], n)
	for i := range caches {
		caches[i] = Must(cache.New[int, int](client, fmt.Sprint(i), nil, cache.Policy{TTL: time.Hour}, cache.Hooks[int, int]{Cost: func(int) int64 { return entryCost }}))
	}
	return client, caches
}

// touch reads a key, stores it if it is missing, and reports whether it was a hit.
func touch(t *testing.T, c *cache.Cache[int, int], key int) bool {
	if _, err := c.Get(context.Background(), key); err == nil {
		return true
	}
	if err := c.Set(context.Background(), key, key); err != nil {
		t.Error(err)
	}
	return false
}

func TestClientLimit_BoundsAllCachesTogether(t *testing.T) {
	client, caches := budgetCaches(t, 60)
	sessions := Must(cache.New[int, int](client, "sessions", nil, cache.Authoritative(time.Hour)))
	touch(t, sessions, 1)
	var writers sync.WaitGroup
	for _, c := range caches {
		writers.Go(func() {
			for key := range 100 {
				touch(t, c, key)
			}
		})
	}
	writers.Wait()
	var total int64
	for _, c := range caches {
		total += c.Stats().LocalBytes
	}
	if limit := client.Config().LocalBytes; total > limit || total < limit*9/10 || !touch(t, sessions, 1) {
		t.Errorf("the caches hold %d of %d bytes, or the session was evicted", total, limit)
	}
}

func TestClientLimit_MemoryGoesToTheCacheWithHits(t *testing.T) {
	_, caches := budgetCaches(t, 3)
	idle, scanned, hot := caches[0], caches[1], caches[2]
	for key := range 5 * budgetEntries {
		touch(t, idle, key%budgetEntries)
	}
	const hotKeys = budgetEntries * 7 / 10
	hits := 0
	for n := range 10 * hotKeys {
		if touch(t, scanned, n); touch(t, hot, n%hotKeys) && n >= 9*hotKeys {
			hits++
		}
	}
	if hits != hotKeys {
		t.Errorf("%d of %d hot keys were hits; the idle cache has %d bytes and the scanned one %d", hits, hotKeys, idle.Stats().LocalBytes, scanned.Stats().LocalBytes)
	}
}

func TestClientLimit_CountsUnknownKeys(t *testing.T) {
	_, caches := budgetCaches(t, 20)
	keys, cached := make([]int, 400), 0
	for key := range keys {
		keys[key] = key
	}
	for _, c := range caches {
		Must(c.FetchMany(t.Context(), keys, func(context.Context, []int) (map[int]int, error) { return nil, nil }))
		AwaitIdle(t, c.Client())
	}
	for _, c := range caches {
		for _, key := range keys {
			if _, err := c.Get(t.Context(), key); err == cache.ErrNotFound {
				cached++
			}
		}
	}
	if most := budgetEntries * entryCost / 256; cached > most || cached < most*9/10 {
		t.Errorf("%d unknown keys are cached, want about %d", cached, most)
	}
}

func TestClientLimit_ClosedCacheReturnsItsShare(t *testing.T) {
	_, caches := budgetCaches(t, 2)
	for _, c := range caches {
		for key := range budgetEntries {
			touch(t, c, key)
		}
		if got := c.Stats().LocalBytes; got != budgetEntries*entryCost {
			t.Errorf("%d bytes", got)
		}
		MustDo(t, c.Close())
	}
	_, err := cache.OpenLocal(cache.Config{LocalBytes: -2})
	MustRefuse(t, err)
}

// A new cache has no hits yet, but its first value must not be evicted by its own insertion.
func TestClientLimit_LargeValueOfANewCacheIsKept(t *testing.T) {
	client, caches := budgetCaches(t, 4)
	for _, c := range caches {
		for key := range budgetEntries {
			touch(t, c, key)
		}
	}
	limit := client.Config().LocalBytes
	large := Must(cache.New[int, int](client, "large", nil, cache.Policy{TTL: time.Hour}, cache.Hooks[int, int]{Cost: func(percent int) int64 { return limit * int64(percent) / 100 }}))
	if touch(t, large, 40); !touch(t, large, 40) {
		t.Error("the value was evicted immediately")
	}
	touch(t, large, 99) // does not fit beside the minimum shares of the others
	total := large.Stats().LocalBytes
	for _, c := range caches {
		total += c.Stats().LocalBytes
	}
	if total > limit {
		t.Errorf("the caches hold %d of %d bytes", total, limit)
	}
}

func TestClientLimit_NegativeCostFreesNothing(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Config.LocalBytes, n.Hooks.Cost = 1<<20, func(Article) int64 { return -5 }
		c := n.Open()
		if n.Read(c, Draft); c.Stats().LocalBytes < 0 {
			t.Errorf("the local tier has %d bytes", c.Stats().LocalBytes)
		}
	})
}
