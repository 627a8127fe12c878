package ratelimit_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// TestAllow_WorksWithDistantRedis checks that Redis decides when the default budget allows one round trip but
// not the setup of a connection.
func TestAllow_WorksWithDistantRedis(t *testing.T) {
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	proxy.Delay(redistest.ToServer, 10*time.Millisecond)
	proxy.Delay(redistest.ToClient, 10*time.Millisecond)
	rdb := redis.NewClient(&redis.Options{Addr: proxy.Addr()}) // with the whole handshake
	t.Cleanup(func() { rdb.Close() })
	l := newLimiter(t, rdb, ratelimit.Options{})
	decided := func(id string) bool {
		r, err := l.Allow(t.Context(), id, ratelimit.PerMinute(100))
		return r.Source == ratelimit.SourceRedis && err == nil
	}
	redistest.Eventually(t, "Redis decides", func() bool { return decided("first") })
	by := 0
	for n := range 60 {
		if decided(fmt.Sprint(n)) {
			by++
		}
	}
	if by < 55 { // a busy machine may exceed the remaining 30 ms
		t.Errorf("Redis has decided %d of 60", by)
	}
}
