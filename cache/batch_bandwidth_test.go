package cache_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The batch has 18 MB, which takes 1.44 times the timeout to transfer. The link speed and timeout
// are 1 Gbit/s and 100 ms scaled by ten, so that the link is the limit even on a busy machine.
func TestGetMany_LargeValuesNextToSmallReads(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorldOn(t, redistest.Start(t))
	keys, values := bulk("k", 300), map[string]string{}
	for _, key := range keys {
		values[key] = strings.Repeat("x", 60_000)
		w.put(key, values[key])
	}
	mustDo(t, w.instance(t).SetMany(t.Context(), values))
	proxy := redistest.NewProxy(t, w.server.Addr())
	proxy.Speed(100e6)
	large := w.instance(t, through(proxy), localTTL(cache.Off), func(s *setup) { s.config.ReadBudget = time.Second })
	small := mustNew(t, large.client, "small", loadText[int], cache.Policy{TTL: time.Hour, LocalTTL: cache.Off})
	var reader sync.WaitGroup
	t.Cleanup(reader.Wait)
	reader.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			small.Get(t.Context(), 1)
		}
	})
	for call := range 3 {
		before := w.loads()
		if rows, err := large.GetMany(t.Context(), keys); len(rows) != len(keys) || err != nil || call > 0 && w.loads() != before {
			t.Errorf("call %d: %d values, %d loads, %v\nclient: %+v\ncache: %+v", call+1, len(rows), w.loads()-before, err, large.client.Stats(), large.Stats())
		}
	}
}

func TestConsistent_LargeTaggedValueIsDetected(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorldOn(t, redistest.Start(t))
	large, oneTag := strings.Repeat("x", 4<<20), func(s *setup) { s.hooks.Tags = func(string, string) []string { return []string{"tag"} } }
	w.put("k", large)
	mustDo(t, w.instance(t, oneTag).Set(t.Context(), "k", large))
	proxy := redistest.NewProxy(t, w.server.Addr())
	proxy.Speed(20e6)
	i := w.instance(t, through(proxy), oneTag, func(s *setup) { s.config.ReadBudget = 300 * time.Millisecond })
	eventually(t, "the value is no longer requested", func() bool {
		if v, err := i.Get(cache.Consistent(t.Context()), "k"); v != large || err != nil {
			t.Fatalf("%d bytes, %v", len(v), err)
		}
		return i.client.Stats().RedisErrors["too_large"] > 0
	})
}
