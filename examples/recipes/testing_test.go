package recipes

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
)

func TestRename_ReachesOtherInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		redis, rows := cachetest.NewRedis(t), cachetest.NewSource(map[int]string{42: "Ada"})
		open := func() *cache.Cache[int, string] {
			users, err := cache.New(redis.Open(cache.Config{}), "user", rows.Load, cache.Policy{TTL: time.Minute})
			if err != nil {
				t.Fatal(err)
			}
			return users
		}
		writer, reader := open(), open()
		if name, err := reader.Get(t.Context(), 42); name != "Ada" {
			t.Fatalf("got %q, %v", name, err)
		}

		rows.Put(42, "Grace")
		if err := writer.Invalidate(t.Context(), 42); err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // for the invalidation message
		if name, err := reader.Get(t.Context(), 42); name != "Grace" || rows.Loads(42) != 2 {
			t.Errorf("got %q, %v after %d loads", name, err, rows.Loads(42))
		}
	})
}
