package ratelimit_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/faketime"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// TestAllow_WorksWithDistantRedis checks that Redis decides when the default budget allows one round trip but
// not the setup of a connection.
func TestAllow_WorksWithDistantRedis(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(t, faketime.Distant(t, cachetest.NewRedis(t).Client(), 20*time.Millisecond), ratelimit.Options{})
		decided := func(id string) bool {
			r, err := l.Allow(t.Context(), id, ratelimit.PerMinute(100))
			return r.Source == ratelimit.SourceRedis && err == nil
		}
		if decided("first") {
			t.Fatal("connecting fits into the budget, so the test is ineffective")
		}
		redistest.Eventually(t, "Redis decides", func() bool { return decided("first") })
		for n := range 60 {
			if !decided(fmt.Sprint(n)) {
				t.Errorf("Redis has not decided call %d", n)
			}
		}
	})
}
