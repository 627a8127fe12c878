package read

import (
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// The client-side cache of go-redis is eventually consistent. The library's own connections and its pipelines bypass it. A
// single command through a wrapper does so only because it is not retried.
func TestClientSideCache_DoesNotDelayALogout(t *testing.T) {
	t.Run("a client", func(t *testing.T) { checkLogout(t, func(rdb *redis.Client) redis.UniversalClient { return rdb }) })
	t.Run("a wrapper", func(t *testing.T) {
		checkLogout(t, func(rdb *redis.Client) redis.UniversalClient { return struct{ redis.UniversalClient }{rdb} })
	})
}

func checkLogout(t *testing.T, wrap func(*redis.Client) redis.UniversalClient) {
	server := redistest.Start(t)
	open := func() (*cache.Cache[string, string], *redis.Client) {
		rdb := server.Client(t, func(o *redis.Options) {
			o.ClientSideCacheConfig = &redis.ClientSideCacheConfig{DrainInterval: time.Hour}
		})
		client := Open(t, wrap(rdb), cache.Config{Namespace: "test", ReadBudget: Patience, WriteBudget: Patience})
		policy := cache.Authoritative(time.Hour)
		policy.LocalTTL = cache.Off
		return MustNew[string, string](t, client, "sessions", nil, policy), rdb
	}
	writer, _ := open()
	reader, rdb := open()
	for range 20 {
		MustDo(t, writer.Set(t.Context(), "token", V1))
		for range 3 {
			if got, err := reader.Get(t.Context(), "token"); got != V1 {
				t.Fatalf("after the login: %q, %v", got, err)
			}
		}
		MustDo(t, writer.Invalidate(t.Context(), "token"))
		if got, err := reader.Get(t.Context(), "token"); !errors.Is(err, cache.ErrNotCached) {
			t.Fatalf("after the logout: %q, %v", got, err)
		}
	}
	calls := transport.New(wrap(rdb), Patience)
	defer calls.Close(Patience)
	MustDo(t, calls.Do(t.Context(), transport.NewCommand(t.Context(), "get", "single")))
	if s := rdb.CSCStats(); s.Hits+s.Misses != 0 {
		t.Errorf("the library has used the cache of go-redis: %+v", s)
	}

	for range 2 {
		MustDo(t, rdb.Exists(t.Context(), "other").Err())
	}
	if s := rdb.CSCStats(); s.Hits != 1 {
		t.Errorf("the cache of go-redis is off: %+v", s)
	}
}
