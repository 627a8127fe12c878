package lock_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// BenchmarkLock compares an uncontended acquire and release with a hand-written lock.
func BenchmarkLock(b *testing.B) {
	rdb := redistest.Shared(b).Client(b)
	b.Run("nearside", func(b *testing.B) {
		l := newLocker(b, rdb, lock.Options{Namespace: "bench", Budget: 5 * time.Second})
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			lease, err := l.Acquire(b.Context(), fmt.Sprint(i%1000))
			if err != nil {
				b.Fatal(err)
			}
			if err := lease.Release(b.Context()); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("by hand", func(b *testing.B) {
		own := redis.NewScript(`if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0`)
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			key := fmt.Sprint("by hand:", i%1000)
			if ok, err := rdb.SetNX(b.Context(), key, "me", time.Minute).Result(); !ok || err != nil {
				b.Fatal(ok, err)
			}
			if err := own.Run(b.Context(), rdb, []string{key}, "me").Err(); err != nil {
				b.Fatal(err)
			}
		}
	})
}
