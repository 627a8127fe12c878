package operate

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

const pollInterval = 2 * time.Second

// tenants is a client with more caches than it polls while they are idle.
type tenants struct {
	*Instance
	caches     []*cache.Cache[string, string]
	epochReads atomic.Int64
}

func openTenants(t *testing.T, w *World, policy cache.Policy) *tenants {
	all := new(tenants)
	count := Interceptor(func(cmd redis.Cmder) error {
		for _, arg := range cmd.Args()[1:] {
			key, _ := arg.(*string)
			if key != nil && strings.HasSuffix(*key, "-tenant") {
				all.epochReads.Add(1)
			}
		}
		return nil
	})
	all.Instance = w.LiveInstance(t, func(s *Setup) { s.Hook = count }, LongDegradedTTL)

	loader := cache.Loader[string, string](w.Load)
	if policy.Authoritative {
		loader = nil
	}
	w.Put("k", V1)
	for n := range 300 {
		c := MustNew(t, all.Client, fmt.Sprint(n, "-tenant"), loader, policy)
		MustDo(t, c.Set(t.Context(), "k", V1))
		all.caches = append(all.caches, c)
	}
	return all
}

// pollCost lets some polls pass, and returns the epochs that the next one reads.
func (all *tenants) pollCost(meanwhile func()) int64 {
	for range 4 {
		meanwhile()
		all.epochReads.Store(0)
		synctest.Sleep(pollInterval)
	}
	return all.epochReads.Load()
}

var longLived = cache.Policy{TTL: time.Hour, LocalTTL: time.Hour}

func TestTenants_OnlyActiveCachesAndAFewIdleOnesArePolled(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		all := openTenants(t, w, longLived)
		if got := all.pollCost(func() {}); got != 100 {
			t.Errorf("a poll of idle caches reads %d epochs, want 100", got)
		}

		var tiers []cache.Tier
		readActive := func() {
			tiers = nil
			for _, c := range all.caches[:150] {
				r, err := c.GetResult(t.Context(), "k")
				MustDo(t, err)
				tiers = append(tiers, r.Tier)
			}
		}
		if got := all.pollCost(readActive); got != 150 {
			t.Errorf("a poll with 150 active caches reads %d epochs", got)
		}
		for n, tier := range tiers {
			if tier != cache.TierLocal {
				t.Fatalf("the active cache %d was read from %v", n, tier)
			}
		}
		w.MustHaveLoaded(t, 0)
	})
}

func TestTenants_IdleCacheKeepsManyLocalEntries(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		all := openTenants(t, w, longLived)
		for _, c := range all.caches {
			MustDo(t, c.SetMany(t.Context(), map[string]string{"a": V1, "b": V1, "c": V1, "d": V1}))
		}
		if got := all.pollCost(func() {}); got != 300 {
			t.Errorf("the fourth poll of caches with five entries reads %d epochs, want 300", got)
		}
		if got := all.pollCost(func() {}); got != 100 {
			t.Errorf("the eighth reads %d, want 100", got)
		}
	})
}

func TestTenants_IdleCacheNoticesAnUnpublishedInvalidateAll(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		all := openTenants(t, w, longLived)
		all.pollCost(func() {})

		w.Put("k", V2)
		withoutBus := w.Instance(t).Client
		for _, c := range all.caches {
			MustDo(t, MustNew(t, withoutBus, c.Name(), w.Load, longLived).InvalidateAll(t.Context()))
		}
		synctest.Sleep(pollInterval)
		for _, c := range all.caches {
			if got, err := c.Get(t.Context(), "k"); got != V2 || err != nil {
				t.Fatalf("%s returned %q, %v", c.Name(), got, err)
			}
		}
	})
}

func TestTenants_IdleCachesKeepTheirLiveObjects(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		all := openTenants(t, w, cache.Policy{TTL: time.Hour, LocalOnly: true})
		all.pollCost(func() {})
		for _, c := range all.caches {
			if got, err := c.GetCached(t.Context(), "k"); got != V1 || err != nil {
				t.Fatalf("%s returned %q, %v", c.Name(), got, err)
			}
		}
	})
}

func TestTenants_IdleAuthoritativeCachesKeepTheirValues(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		all := openTenants(t, w, cache.Authoritative(time.Hour))
		if got := all.pollCost(func() {}); got != 100 {
			t.Errorf("a poll reads %d epochs, want 100", got)
		}
		for _, c := range all.caches {
			if got, err := c.GetCached(t.Context(), "k"); got != V1 || err != nil {
				t.Fatalf("%s returned %q, %v", c.Name(), got, err)
			}
			MustDo(t, c.InvalidateAll(t.Context()))
		}
		if got := all.pollCost(func() {}); got != 300 {
			t.Errorf("a poll after InvalidateAll reads %d epochs, want all 300", got)
		}
	})
}
