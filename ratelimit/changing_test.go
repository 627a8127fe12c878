package ratelimit_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

func TestChangingCount_WindowStillEnds(t *testing.T) {
	minute := ratelimit.PerMinute(1)
	for _, limit := range []ratelimit.Limit{minute.Fixed().Named("plan"), minute.Strict().Named("plan")} {
		synctest.Test(t, func(t *testing.T) {
			l := newLimiter(t, dialFake(t), ample)
			for call := range int64(20) { // a third of the limit
				limit.Count = 1000 + call
				if !allow(t, l, "id", 100, limit).Allowed {
					t.Fatalf("strict %v: call %d was rejected", limit.StrictWindow, call)
				}
				time.Sleep(20 * time.Second)
			}
		})
	}
}

func TestSettle_AfterTheLimitChanged(t *testing.T) {
	for name, limit := range map[string]func(end time.Time, call int64) ratelimit.Limit{
		"deadline": func(end time.Time, _ int64) ratelimit.Limit { return ratelimit.Per(100, time.Until(end)).Fixed() },
		"fixed": func(_ time.Time, call int64) ratelimit.Limit {
			return ratelimit.PerHour(98 + call).Fixed().Named("plan")
		},
		"strict": func(_ time.Time, call int64) ratelimit.Limit {
			return ratelimit.PerHour(98 + call).Strict().Named("plan")
		},
	} {
		for _, actual := range []int64{10, 80} {
			synctest.Test(t, func(t *testing.T) {
				l, end := newLimiter(t, dialFake(t), ample), time.Now().Add(time.Hour+time.Microsecond)
				var results []ratelimit.Result
				for call, cost := range []int64{1, 50, 1} {
					results = append(results, allow(t, l, "id", cost, limit(end, int64(call))))
					time.Sleep(2 * time.Minute)
				}
				err := l.Settle(t.Context(), results[1], actual)
				if got := allow(t, l, "id", 1, limit(end, 2)).Remaining; err != nil || got != 97-actual {
					t.Errorf("%s: %d remaining, %v; want %d", name, got, err, 97-actual)
				}
			})
		}
	}
}

func TestAllow_RestoresTheTTL(t *testing.T) {
	rdb, hourly := redistest.Shared(t).Client(t), ratelimit.PerHour(9)
	l := newLimiter(t, rdb, ample)
	for id, limit := range map[string]ratelimit.Limit{"bucket": hourly, "fixed": hourly.Fixed(), "strict": hourly.Strict()} {
		allow(t, l, id, 1, limit)
		rdb.Persist(t.Context(), l.Key(id))
		allow(t, l, id, 1, limit)
		if ttl := rdb.PTTL(t.Context(), l.Key(id)).Val(); ttl < time.Minute {
			t.Errorf("%s: the TTL is %v", id, ttl)
		}
	}
}
