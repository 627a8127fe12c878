package faults

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// An empty cache uses almost no memory, and a closed one uses none.
func TestClose_PerTenantCachesReleaseMemory(t *testing.T) {
	w := NewWorld(t)
	w.Put("a", V1)
	i := w.Instance(t, WithHeartbeat(FastHeartbeat))
	used := func() int64 {
		AwaitIdle(t, i.Client) // a pending fill retains its cache
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	const tenants = 200
	before := used()
	caches := make([]*cache.Cache[string, string], tenants)
	for n := range caches {
		var err error
		caches[n], err = cache.New(i.Client, fmt.Sprint("tenant-", n), w.Load, cache.Policy{TTL: time.Minute})
		MustDo(t, err)
	}
	if each := (used() - before) / tenants; each > 100<<10 {
		t.Errorf("an empty cache takes %d KiB", each>>10)
	}
	for _, c := range caches[:20] {
		if v, err := c.Get(t.Context(), "a"); v != V1 || err != nil {
			t.Fatalf("%q, %v", v, err)
		}
	}
	for _, c := range caches {
		MustDo(t, c.Close())
		MustDo(t, c.Close())
	}
	one := caches[0]
	clear(caches)
	if left := used() - before; left > 1<<20 {
		t.Errorf("%d closed caches leave %d KiB", tenants, left>>10)
	}
	ctx := t.Context()
	_, get := one.Get(ctx, "a")
	_, cached := one.GetCached(ctx, "a")
	_, many := one.GetMany(ctx, []string{"a"})
	for what, err := range map[string]error{"Get": get, "GetCached": cached, "GetMany": many, "Set": one.Set(ctx, "a", V1), "Invalidate": one.Invalidate(ctx, "a"), "InvalidateAll": one.InvalidateAll(ctx)} {
		if !errors.Is(err, cache.ErrClosed) {
			t.Errorf("%s after Close: %v", what, err)
		}
	}
	again, err := cache.New(i.Client, one.Name(), w.Load, cache.Policy{TTL: time.Minute})
	MustDo(t, err)
	if r, err := again.GetResult(ctx, "a"); r.Value != V1 || r.Tier != cache.TierRedis || err != nil {
		t.Errorf("a new cache with the name of a closed one: %+v, %v", r, err)
	}
	i.MustGet(t, "a", V1)
}
