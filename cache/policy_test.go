package cache_test

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// TestPolicy_CopyIsValidAndEqual checks that New accepts the result of Cache.Policy, and changes nothing in it.
func TestPolicy_CopyIsValidAndEqual(t *testing.T) {
	rdb := redistest.Shared(t).Client(t)
	clients := []*cache.Client{OpenLocal(t), Open(t, rdb, cache.Config{}), Open(t, rdb, cache.Config{Heartbeat: SlowHeartbeat, LocalBytes: 8 << 20})}
	rapid.Check(t, func(rt *rapid.T) {
		duration := func(name string) time.Duration {
			return rapid.SampledFrom([]time.Duration{0, 0, 0, cache.Off, time.Second, 10 * time.Second}).Draw(rt, name)
		}
		fraction := func(name string) float64 { return rapid.SampledFrom([]float64{0, 0, cache.Off, 0.5}).Draw(rt, name) }
		rarely := func(name string) bool { return rapid.IntRange(0, 3).Draw(rt, name) == 3 }
		policy := cache.Policy{
			TTL: rapid.SampledFrom([]time.Duration{time.Millisecond, 10 * time.Second, time.Hour}).Draw(rt, "TTL"), LocalEntries: 100,
			LocalTTL: duration("LocalTTL"), NegativeTTL: duration("NegativeTTL"), LeaseWait: duration("LeaseWait"), StaleTTL: duration("StaleTTL"),
			ReplicaLag: duration("ReplicaLag"), Jitter: fraction("Jitter"), RefreshAfter: fraction("RefreshAfter"), AuditRate: fraction("AuditRate"),
			Authoritative: rarely("Authoritative"), LocalOnly: rarely("LocalOnly"), TrackDependencies: rarely("TrackDependencies"),
		}
		loader, hooks := cache.Loader[int, string](LoadText[int]), cache.Hooks[int, string]{Equal: strings.EqualFold}
		if policy.Authoritative {
			loader = nil
		}
		for _, client := range clients {
			original, err := cache.New(client, "original", loader, policy, hooks)
			if err != nil {
				continue
			}
			defer original.Close()
			copied, err := cache.New(client, "copy", loader, original.Policy(), hooks)
			if err != nil {
				rt.Fatal(err)
			}
			defer copied.Close()
			if copied.Policy() != original.Policy() {
				rt.Fatalf("got %+v, want %+v", copied.Policy(), original.Policy())
			}
			// These settings select a behavior: hedging, and the absence of a local tier.
			if got := copied.Policy(); got.LeaseWait != policy.LeaseWait || policy.Authoritative && policy.LocalTTL == 0 && got.LocalTTL != cache.Off {
				rt.Fatalf("%+v became %+v", policy, got)
			}
		}
	})
}

func TestNew_ErrorsNameTheCache(t *testing.T) {
	client, policy := OpenLocal(t), cache.Policy{TTL: time.Hour}
	orders := MustNew(t, client, "orders", LoadText[int], policy)
	errorOf := func(_ any, err error) error { return err }
	for name, err := range map[string]error{
		"policy":    errorOf(cache.New(OpenLocal(t), "orders", LoadText[int], cache.Policy{})),
		"key type":  errorOf(cache.New(OpenLocal(t), "orders", LoadText[float64], policy)),
		"no client": errorOf(cache.New(nil, "orders", LoadText[int], policy)),
		"taken":     errorOf(cache.New(client, "orders", LoadText[int], policy)),
		"index":     errorOf(cache.NewIndex[int](orders, "orders", nil, nil)),
	} {
		MustRefuse(t, err)
		if !strings.Contains(err.Error(), `"orders": `) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
