package read

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The batch has 18 MB, which takes 1.44 times the timeout to transfer. The link speed and timeout
// are 1 Gbit/s and 100 ms scaled by ten, so that the link is the limit even on a busy machine.
func TestGetMany_LargeValuesNextToSmallReads(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := NewWorldOn(t, redistest.Start(t))
	keys, values := Bulk("k", 300), map[string]string{}
	for _, key := range keys {
		values[key] = strings.Repeat("x", 60_000)
		w.Put(key, values[key])
	}
	MustDo(t, w.Instance(t).SetMany(t.Context(), values))
	proxy := redistest.NewProxy(t, w.Server.Addr())
	proxy.Speed(100e6)
	large := w.Instance(t, Through(proxy), LocalTTL(cache.Off), func(s *Setup) { s.Config.ReadBudget = time.Second })
	small := MustNew(t, large.Client, "small", LoadText[int], cache.Policy{TTL: time.Hour, LocalTTL: cache.Off})
	var reader sync.WaitGroup
	t.Cleanup(reader.Wait)
	reader.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			small.Get(t.Context(), 1)
		}
	})
	for call := range 3 {
		before := w.Loads()
		if rows, err := large.GetMany(t.Context(), keys); len(rows) != len(keys) || err != nil || call > 0 && w.Loads() != before {
			t.Errorf("call %d: %d values, %d loads, %v\nclient: %+v\ncache: %+v", call+1, len(rows), w.Loads()-before, err, large.Client.Stats(), large.Stats())
		}
	}
}

func TestConsistent_LargeTaggedValueIsDetected(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := NewWorldOn(t, redistest.Start(t))
	large, oneTag := strings.Repeat("x", 4<<20), func(s *Setup) { s.Hooks.Tags = func(string, string) []string { return []string{"tag"} } }
	w.Put("k", large)
	MustDo(t, w.Instance(t, oneTag).Set(t.Context(), "k", large))
	proxy := redistest.NewProxy(t, w.Server.Addr())
	proxy.Speed(20e6)
	i := w.Instance(t, Through(proxy), oneTag, func(s *Setup) { s.Config.ReadBudget = 300 * time.Millisecond })
	Eventually(t, "the value is no longer requested", func() bool {
		if v, err := i.Get(cache.Consistent(t.Context()), "k"); v != large || err != nil {
			t.Fatalf("%d bytes, %v", len(v), err)
		}
		return i.Client.Stats().RedisErrors["too_large"] > 0
	})
}
