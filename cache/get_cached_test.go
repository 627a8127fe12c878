package cache_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestGetCached_NeverRefreshes(t *testing.T) {
	w := NewWorld(t)
	w.Put("k", V2)
	policy := func(s *Setup) { s.Policy = cache.Policy{TTL: time.Minute, RefreshAfter: 1e-6, RetryAfter: time.Minute} }
	writer, reader := w.Instance(t, policy), w.Instance(t, policy)
	MustDo(t, writer.Set(t.Context(), "k", V1))
	AwaitIdle(t, reader.Client)
	time.Sleep(50 * time.Millisecond) // ages the entry past RefreshAfter
	for _, tier := range []string{"Redis", "local"} {
		v, err := reader.GetCached(t.Context(), "k")
		AwaitIdle(t, reader.Client)
		if v != V1 || err != nil || w.Loads() != 0 {
			t.Errorf("%s hit: %q, %v, %d loads", tier, v, err, w.Loads())
		}
	}
	reader.AwaitValue(t, "k", V2) // Get still refreshes
}
