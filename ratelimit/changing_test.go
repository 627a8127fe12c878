package ratelimit_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// inEachStore runs a test in fake time with a limiter that counts in Redis, and with one that counts in memory.
func inEachStore(t *testing.T, test func(*testing.T, *ratelimit.Limiter)) {
	t.Run("Redis", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, newLimiter(t, dialFake(t), ample)) })
	})
	t.Run("memory", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, newLocal(t, ratelimit.Options{})) })
	})
}

func TestChangingCount_WindowStillEnds(t *testing.T) {
	minute := ratelimit.PerMinute(1)
	for _, limit := range []ratelimit.Limit{minute.Fixed().Named("plan"), minute.Strict().Named("plan")} {
		inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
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

func TestChangingCount_SmallerVersionsDoNotRestoreTheQuota(t *testing.T) {
	for name, algorithm := range algorithms {
		inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
			plan := func(count int64) ratelimit.Limit { return algorithm(ratelimit.Per(count, 100*time.Hour).Named("plan")) }
			allow(t, l, "id", 100, plan(100))
			for count := range int64(40) {
				time.Sleep(time.Second)
				if r := allow(t, l, "id", 1, plan(1+count)); r.Allowed {
					t.Fatalf("%s: %+v", name, r)
				}
			}
			if r := allow(t, l, "id", 1, plan(100)); r.Allowed {
				t.Errorf("%s: %+v", name, r)
			}
		})
	}
}

func TestUnnamedLimit_IgnoresOtherCalendarPeriods(t *testing.T) {
	inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
		for count := range int64(40) {
			allow(t, l, "id", 5, ratelimit.PerCalendarDay(1000+count, time.UTC))
		}
		if r := allow(t, l, "id", 1, ratelimit.PerCalendarHour(50, time.UTC)); r.Remaining != 49 {
			t.Errorf("an hourly limit: %+v", r)
		}
		time.Sleep(24 * time.Hour)
		if r := allow(t, l, "id", 1, ratelimit.PerCalendarDay(50, time.UTC)); r.Remaining != 49 {
			t.Errorf("the next day: %+v", r)
		}
	})
}

// algorithms convert a token bucket to each kind of limit that can have any period.
var algorithms = map[string]func(ratelimit.Limit) ratelimit.Limit{
	"bucket": func(l ratelimit.Limit) ratelimit.Limit { return l },
	"fixed":  ratelimit.Limit.Fixed,
	"strict": ratelimit.Limit.Strict,
}

// forEachChange runs a test in fake time for each pair of algorithms, with an hourly and a per-second version of one limit.
func forEachChange(t *testing.T, hourlyCount int64, test func(t *testing.T, l *ratelimit.Limiter, hourly, perSecond ratelimit.Limit)) {
	for from, before := range algorithms {
		for to, after := range algorithms {
			t.Run(from+" to "+to, func(t *testing.T) {
				inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
					test(t, l, before(ratelimit.PerHour(hourlyCount).Named("export")), after(ratelimit.PerSecond(5).Named("export")))
				})
			})
		}
	}
}

// TestChangingPeriod_UpgradeEndsTheLockout checks that requests older than the new period do not count. The call with
// another limit rewrites the identity's state in between.
func TestChangingPeriod_UpgradeEndsTheLockout(t *testing.T) {
	forEachChange(t, 5, func(t *testing.T, l *ratelimit.Limiter, hourly, perSecond ratelimit.Limit) {
		allow(t, l, "id", 5, hourly)
		for call := range 6 {
			time.Sleep(1200 * time.Millisecond)
			allow(t, l, "id", 1, ratelimit.PerMinute(100))
			if r := allow(t, l, "id", 1, perSecond); !r.Allowed || r.Remaining != 4 {
				t.Errorf("call %d: %+v", call, r)
			}
		}
		if r := allow(t, l, "id", 1, hourly); r.Allowed {
			t.Errorf("a downgrade restored the hourly quota: %+v", r)
		}
	})
}

// TestChangingPeriod_BothVersionsInUse checks a rolling deploy: the hourly usage carries over once, not after each pause.
func TestChangingPeriod_BothVersionsInUse(t *testing.T) {
	forEachChange(t, 1000, func(t *testing.T, l *ratelimit.Limiter, hourly, perSecond ratelimit.Limit) {
		allow(t, l, "id", 500, hourly)
		if r := allow(t, l, "id", 1, perSecond); r.Allowed {
			t.Errorf("requests of the same second do not count: %+v", r)
		}
		for call := range 6 {
			time.Sleep(3 * time.Second)
			allow(t, l, "id", 1, ratelimit.PerMinute(100))
			allow(t, l, "id", 1, hourly)
			if r := allow(t, l, "id", 1, perSecond); !r.Allowed || r.Remaining != 3 {
				t.Errorf("call %d: %+v", call, r)
			}
		}
	})
}

func TestChangingPeriod_UpgradeDuringAnOutage(t *testing.T) {
	forEachChange(t, 1000, func(t *testing.T, _ *ratelimit.Limiter, hourly, perSecond ratelimit.Limit) {
		rdb := dialFake(t)
		l := newLimiter(t, rdb, ratelimit.Options{OnFailure: ratelimit.FailLocal(1)})
		allow(t, l, "id", 1000, hourly)
		rdb.Close()
		time.Sleep(1200 * time.Millisecond)
		if r, err := l.Allow(t.Context(), "id", perSecond); err != nil || !r.Allowed || r.Source != ratelimit.SourceLocal {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

// TestChangingPeriod_WindowKeepsItsStart checks a named fixed window whose period is a little different in each call.
func TestChangingPeriod_WindowKeepsItsStart(t *testing.T) {
	inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
		end := time.Now().Add(time.Hour)
		limit := func() ratelimit.Limit { return ratelimit.Per(3, time.Hour-time.Until(end)/1000).Fixed().Named("plan") }
		for call, pause := range []time.Duration{1, 7, 2400, 100, 500, 300} {
			time.Sleep(pause * time.Second)
			if r := allow(t, l, "id", 1, limit()); r.Allowed != (call < 3) {
				t.Errorf("call %d: %+v", call, r)
			}
		}
		time.Sleep(time.Until(end) + 2*time.Second)
		if r := allow(t, l, "id", 1, limit()); r.Remaining != 2 {
			t.Errorf("after the end: %+v", r)
		}
	})
}

func TestChangingPeriod_DropsOldRequests(t *testing.T) {
	for _, name := range []string{"fixed", "strict"} {
		for _, pause := range []time.Duration{2 * time.Hour, 22 * time.Hour, 23*time.Hour + 55*time.Minute} {
			inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
				allow(t, l, "id", 5, algorithms[name](ratelimit.Per(5, 24*time.Hour).Named("plan")))
				time.Sleep(pause)
				if r := allow(t, l, "id", 1, algorithms[name](ratelimit.PerHour(5).Named("plan"))); r.Remaining != 4 {
					t.Errorf("%s after %v: %+v", name, pause, r)
				}
			})
		}
	}
}

// TestChangingCount_BucketKeepsItsDebt checks that a change within one period frees nothing, however old the usage is.
func TestChangingCount_BucketKeepsItsDebt(t *testing.T) {
	for name, algorithm := range algorithms {
		inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
			allow(t, l, "id", 1000, algorithm(ratelimit.PerSecond(1000).Named("plan")))
			time.Sleep(500 * time.Millisecond)
			if r := allow(t, l, "id", 1, ratelimit.PerSecond(100).Named("plan")); r.Allowed {
				t.Errorf("%s: %+v", name, r)
			}
		})
	}
}

func TestGiveBack_AfterThePeriodChanged(t *testing.T) {
	for _, name := range []string{"fixed", "strict"} {
		inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
			hourly, perMinute := algorithms[name](ratelimit.PerHour(9).Named("plan")), ratelimit.PerMinute(9).Strict().Named("plan")
			allow(t, l, "id", 1, hourly)
			time.Sleep(20 * time.Second)
			charged := allow(t, l, "id", 4, hourly)
			allow(t, l, "id", 1, perMinute)
			err := l.GiveBack(t.Context(), charged)
			if r := allow(t, l, "id", 1, perMinute); err != nil || r.Remaining != 6 {
				t.Errorf("%s: %d remaining, %v", name, r.Remaining, err)
			}
		})
	}
}

func TestSettle_AfterTheLimitChanged(t *testing.T) {
	for name, limit := range map[string]func(call int64) ratelimit.Limit{
		"count of a fixed window":  func(call int64) ratelimit.Limit { return ratelimit.PerHour(98 + call).Fixed() },
		"count of a strict window": func(call int64) ratelimit.Limit { return ratelimit.PerHour(98 + call).Strict() },
		"period of a fixed window": func(call int64) ratelimit.Limit {
			return ratelimit.Per(100, time.Duration(60-2*call)*time.Minute).Fixed()
		},
		"period of a strict window": func(call int64) ratelimit.Limit {
			return ratelimit.Per(100, time.Duration(60-2*call)*time.Minute).Strict()
		},
	} {
		for _, actual := range []int64{10, 80} {
			inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
				var results []ratelimit.Result
				for call, cost := range []int64{1, 50, 1} {
					results = append(results, allow(t, l, "id", cost, limit(int64(call)).Named("plan")))
					time.Sleep(2 * time.Minute)
				}
				err := l.Settle(t.Context(), results[1], actual)
				if got := allow(t, l, "id", 1, limit(2).Named("plan")).Remaining; err != nil || got != 97-actual {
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

func peek(t *testing.T, l *ratelimit.Limiter, limit ratelimit.Limit) ratelimit.Result {
	t.Helper()
	r, err := l.Peek(t.Context(), "id", limit)
	if err != nil || r.Err != nil {
		t.Fatalf("%v, %v", err, r.Err)
	}
	return r
}

func settle(t *testing.T, l *ratelimit.Limiter, actual int64, limit ratelimit.Limit) {
	t.Helper()
	if err := l.Settle(t.Context(), allow(t, l, "id", 1, limit), actual); err != nil {
		t.Fatal(err)
	}
}

func TestPeek_AtAnotherPlanChangesNothing(t *testing.T) {
	for from, current := range algorithms {
		for to, other := range algorithms {
			inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
				hourly := other(ratelimit.PerHour(10).Named("plan"))
				allow(t, l, "id", 10, current(ratelimit.PerSecond(10).Named("plan")))
				if r := peek(t, l, hourly); r.Allowed {
					t.Errorf("%s to %s: the usage does not carry over: %+v", from, to, r)
				}
				time.Sleep(2 * time.Second)
				if r := allow(t, l, "id", 1, hourly); r.Remaining != 9 {
					t.Errorf("%s to %s: %+v", from, to, r)
				}
			})
		}
	}
}

func TestPeek_AtAnotherPlanKeepsAnOverdraft(t *testing.T) {
	plan := ratelimit.PerHour(100).Named("plan")
	for name, algorithm := range algorithms {
		for pause, want := range map[time.Duration]int64{2 * time.Hour: 0, 270 * time.Minute: 50, 5 * time.Hour: 100} {
			inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
				settle(t, l, 500, plan)
				time.Sleep(pause)
				peek(t, l, algorithm(ratelimit.PerHour(5).Named("plan")))
				if got := peek(t, l, plan).Remaining; got != want {
					t.Errorf("%s after %v: %d remaining, want %d", name, pause, got, want)
				}
			})
		}
	}
}

func TestOverdraft_DoesNotLockOutAShorterPeriod(t *testing.T) {
	for name, algorithm := range algorithms {
		inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
			settle(t, l, 1000, ratelimit.PerHour(100).Named("plan"))
			for call := range int64(20) {
				time.Sleep(5 * time.Minute)
				if r := allow(t, l, "id", 1, algorithm(ratelimit.PerSecond(500+call).Named("plan"))); !r.Allowed {
					t.Fatalf("%s: call %d: %+v", name, call, r)
				}
			}
		})
	}
}

// TestOverdraft_AppliesToBothVersionsInUse checks a rolling deploy.
func TestOverdraft_AppliesToBothVersionsInUse(t *testing.T) {
	inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
		other := ratelimit.PerMinute(101).Named("plan")
		allow(t, l, "id", 1, other)
		settle(t, l, 200, ratelimit.PerMinute(100).Named("plan"))
		time.Sleep(30 * time.Second)
		if r := allow(t, l, "id", 1, other); r.Allowed {
			t.Errorf("%+v", r)
		}
	})
}

func TestUnnamedLimit_IgnoresAWindowWithTheSameEnd(t *testing.T) {
	inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
		short := (time.Hour / 7).Round(time.Millisecond)
		allow(t, l, "id", 10, ratelimit.PerHour(10).Fixed())
		time.Sleep(time.Hour - short)
		if r := allow(t, l, "id", 1, ratelimit.Per(10, short).Fixed()); r.Remaining != 9 {
			t.Errorf("%+v", r)
		}
	})
}
